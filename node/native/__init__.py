"""The native engine: the keyspace and the fast path for common requests, in C and Cython. It is optional.

- store/: hash tables, the allocator, eviction, and the packed forms of small collections
- net/: sockets, request parsing and execution, and sending replies and the replication stream
- rdb/: incremental snapshots and the RDB format
- algorithms/: HyperLogLog, MurmurHash, vectors and the HNSW graph
- lua/: scripts and their libraries
- search/: the tables of search indexes
- units/: the Cython modules, which include the .pxi files of the other directories
- bridge/: direct access from C to Python objects, and Cython declarations of the C headers

boundary.py and shared_fields.py declare the attributes and constants that C shares with Python.
compiled_modules.py imports the Python modules that are compiled with the engine, such as the handlers of common commands.
core.pyx imports the units, core.pyi declares what Python uses, and deploy/build_native.py compiles it all.
"""
