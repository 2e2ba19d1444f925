"""List, restore and dismiss the keys that nodes have discarded."""
