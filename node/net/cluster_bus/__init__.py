"""The cluster bus: its connections, and what connects the cluster state machine to the running node."""
