"""Commands for Bloom and cuckoo filters, count-min sketches, top-k and t-digests."""
