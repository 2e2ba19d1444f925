"""The client with which the launcher, the fixtures, `hashslot cluster`, the lab and `verify` talk to nodes.

`options.py` has the login and TLS, and `replies.py` the protocol, redirects and INFO. `blocking.py` and `asynchronous.py`
add only the sockets. None of them repeats a request unasked, and none needs redis-py.
"""
