"""The tables inside large hashes, sets and sorted sets."""
