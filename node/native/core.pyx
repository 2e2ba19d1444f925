"""The Python interface of the native engine: the public names of all units. core.pyi declares their types.

A unit (units/*.pyx) is translated and compiled by itself, but all are linked into this module's library.
"""

from importlib import import_module

from hashslot.node.native.compiled_modules import use_compiled_modules

cdef extern from "generated/names.h":
    const char *BOUNDARY_DEFINITIONS
    const char *COMPILED_MODULE_NAMES
    const char *SOURCE_CHECKSUMS

BOUNDARY = BOUNDARY_DEFINITIONS.decode()
COMPILED_MODULES = COMPILED_MODULE_NAMES.decode().split()
SOURCES = SOURCE_CHECKSUMS.decode().split()

cdef list units = [
    f"{__package__}.units.{name}"
    for name in "store shared_fields algorithms search bridge rdb service dispatcher sockets".split()
]
use_compiled_modules(units, __file__)
for unit in units:
    globals().update({name: value for name, value in vars(import_module(unit)).items() if not name.startswith("_")})
