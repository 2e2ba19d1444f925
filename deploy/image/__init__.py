"""The code that runs only in the container image: what its entry point decides, and its `redis-server` and `hashslot`."""
