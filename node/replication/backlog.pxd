# Has backlog.py compiled (see node/native/compiled_modules.py), because uncommitted.py reads it. It needs no types.
