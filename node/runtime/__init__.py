"""The process around a node: its startup, signals and exit."""
