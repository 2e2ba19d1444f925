"""Replace a primary: elections, votes, leases and restarts."""
