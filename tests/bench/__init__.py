"""Speed and memory benchmarks that compare hashslot with redis-server and valkey-server on the local machine."""
