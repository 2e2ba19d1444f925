"""Copies settings, command declarations and counters between Python objects and the engine's structures."""

cimport cython
from cpython.buffer cimport PyBUF_READ
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.memoryview cimport PyMemoryView_FromMemory
from cpython.ref cimport Py_INCREF
from cpython.tuple cimport PyTuple_GET_ITEM
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memset

from c_counters cimport *
from c_engine cimport *
from c_requests cimport *
from c_system cimport *

from .store cimport Keyspace

include "bridge/settings.pxi"
include "bridge/counters.pxi"
include "bridge/commands.pxi"
include "bridge/encoding.pxi"
include "bridge/info.pxi"
