"""FT.SEARCH and the other queries of search indexes: each shard's task, and the merging of the results."""
