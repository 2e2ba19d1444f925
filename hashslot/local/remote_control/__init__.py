"""Control of a launcher from another process, for the fixtures, the lab and `verify`: its messages, and faults."""
