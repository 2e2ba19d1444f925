"""One server's runtime: the `Node` object, process startup, logging and shutdown."""
