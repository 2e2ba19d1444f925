"""The `hashslot` command line. The launcher behind `hashslot up` is in `hashslot.local`."""
