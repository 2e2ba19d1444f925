"""The client with which the launcher, the fixtures, `hashslot cluster`, the lab and `verify` talk to nodes.

`options.py` has the login and TLS, and `replies.py` the protocol, redirects and INFO. `blocking.py` and `asynchronous.py`
add the sockets. `BlockingConnectionPool` repeats a request once if the node had closed the connection. Otherwise only
`retrying.py` does, which sends the load of the lab and of a replay.
"""
