"""`hashslot scale` and `hashslot restart`: change a cluster that `hashslot up` runs, while it serves."""
