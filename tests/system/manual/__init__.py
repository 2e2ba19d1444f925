"""The commands of the README and the manual, run as printed."""
