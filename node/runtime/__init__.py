"""How a process starts, and what holds it together."""
