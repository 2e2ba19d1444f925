"""Move slots and their keys between nodes, and repair moves that were interrupted."""
