"""One application per bug, from which `generation.py` derives the cells.

A module has the functions `correct_NAME` and `broken_NAME`, and `check_OUTCOME`, which becomes the test of both. The test
has its own `client`, and `call` reaches the function through a host. Each cell replaces the prefix `app:` of the keys.

A correct form is safe to retry, and passes on every Redis error that it cannot recover from.
Each test checks only the ordinary outcome.
A broken form has no bug but the one that its module is named after.
"""
