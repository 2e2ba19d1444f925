"""The node's network layer: client connections, the cluster bus, links to other nodes, TLS and clocks."""
