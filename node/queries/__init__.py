"""Commands that read many keys, in slices and on all shards: search and the queries over many time series."""
