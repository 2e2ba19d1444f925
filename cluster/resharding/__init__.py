"""Move slots between shards: atomic migration, and recovery from an interrupted SETSLOT."""
