"""The `hashslot` command line, and the launcher behind `hashslot up`."""
