"""The launcher of `hashslot up`: it prepares the nodes' options and files, and starts the nodes."""
