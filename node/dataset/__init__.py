"""A node's data as a whole: snapshots of it, saving it, and replacing it with the contents of RDB data."""
