"""Single nodes and state machines in the test process, with fake clients, sockets and disks."""
