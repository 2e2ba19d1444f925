# Compiles brief_fsync.py, whose `sync` the native engine calls for each batch of writes (see node/native/compiled_modules.py).
