"""Kernels: the loops over bytes and numbers that are too slow in Python, even if it is compiled.

Each module exists twice. The `.py` file documents the functions, and the Python engine runs it. The native engine runs the
`.pyx` file, which must give the same results. A kernel knows no command, option, error or reply.
"""

from hashslot.node.native import choice  # noqa: F401  # It decides whether the modules of this package are compiled.
