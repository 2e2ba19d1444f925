"""`hashslot lab`: observe, measure and disturb a running cluster from a browser or a terminal."""
