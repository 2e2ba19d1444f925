"""The numbered list of shards that vote in a synchronous cluster, and how it follows ownership."""
