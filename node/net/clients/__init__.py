"""The listeners and connections of clients, on both engines."""
