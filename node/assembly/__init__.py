"""The `Node`, which creates and connects all subsystems, and its shutdown."""
