"""`hashslot cluster history` and `undo`: find writes in the AOFs of a cluster, and take back only those."""
