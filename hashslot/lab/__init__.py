"""`hashslot lab`: a running cluster to look at, to measure and to disturb, in a browser or a terminal."""
