# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True, initializedcheck=False, nonecheck=False
"""The Python interface of the native engine. The included files define it, and core.pyi declares its types."""

import logging
cimport cython
from contextlib import ExitStack

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_FromStringAndSize, PyByteArray_GET_SIZE, PyByteArray_Resize
from cpython.buffer cimport PyBUF_READ
from cpython.dict cimport PyDict_GetItem
from cpython.mem cimport PyMem_RawFree
from cpython.memoryview cimport PyMemoryView_FromMemory
from cpython.pycapsule cimport PyCapsule_GetPointer
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport SIZE_MAX
from libc.stdlib cimport malloc, strtol
from libc.string cimport memcmp, memmove, memset, strcmp, strlen, strncmp

from c_counters cimport *
from c_engine cimport *
from c_requests cimport *
from c_system cimport *

BOUNDARY = BOUNDARY_DEFINITIONS.decode()
COMPILED_MODULES = COMPILED_MODULE_NAMES.decode().split()

cdef object log = logging.getLogger("hashslot")

include "store/keyspace.pxi"
include "store/fields.pxi"
include "store/zset_table.pxi"
include "store/mappings.pxi"
include "algorithms/probabilistic.pxi"
include "algorithms/vectors.pxi"
include "algorithms/samples.pxi"
include "search/tables.pxi"
include "commands/testing.pxi"
include "bridge/settings.pxi"
include "rdb/rdb.pxi"
include "rdb/snapshot.pxi"
include "bridge/counters.pxi"
include "net/replication.pxi"
include "net/acl.pxi"
include "bridge/commands.pxi"
include "net/service.pxi"
include "net/recent_requests.pxi"
include "net/dispatcher.pxi"
include "net/transactions.pxi"
include "net/redirects.pxi"
include "net/blocking.pxi"
include "net/acknowledgements.pxi"
include "net/pubsub.pxi"
include "net/bus_messages.pxi"
include "net/tracking.pxi"
include "commands/client.pxi"
include "commands/info.pxi"
include "lua/native_lua.pxi"
include "net/held_replies.pxi"
include "net/applier.pxi"
include "net/link.pxi"
include "net/read_batcher.pxi"
include "net/socket.pxi"
include "net/primary_stream.pxi"
include "net/acceptor.pxi"
include "net/tls.pxi"
include "net/transport_adapter.pxi"
