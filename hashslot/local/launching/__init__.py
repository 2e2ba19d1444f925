"""The launcher of `hashslot up`: it prepares the nodes' options and files, starts the nodes, and supervises them."""
