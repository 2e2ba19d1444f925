"""What all connections share: sockets, name lookups and TLS."""
