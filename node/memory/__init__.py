"""Memory accounting and limits: `maxmemory`, key eviction, client eviction, and LRU and LFU data."""
