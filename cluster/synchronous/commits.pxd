# Has commits.py compiled (see node/native/compiled_modules.py). It needs no types.
