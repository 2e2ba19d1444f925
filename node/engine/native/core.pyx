# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True, initializedcheck=False, nonecheck=False
"""The native engine as Python sees it."""

import logging
cimport cython
from functools import partial

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_FromStringAndSize, PyByteArray_GET_SIZE, PyByteArray_Resize
from cpython.buffer cimport PyBUF_READ
from cpython.memoryview cimport PyMemoryView_FromMemory
from cpython.ref cimport Py_INCREF
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport SIZE_MAX
from libc.stdlib cimport malloc
from libc.string cimport memmove, memset

from c_counted cimport *
from c_engine cimport *
from c_requests cimport *
from c_system cimport *

cdef object log = logging.getLogger("hashslot")

include "keyspace.pxi"
include "fields.pxi"
include "mappings.pxi"
include "probabilistic.pxi"
include "vectors.pxi"
include "requests.pxi"
include "limits.pxi"
include "rdb.pxi"
include "walks.pxi"
include "counters.pxi"
include "stream.pxi"
include "grant.pxi"
include "service.pxi"
include "uncovered.pxi"
include "scripting.pxi"
include "applying.pxi"
include "link.pxi"
include "crowd.pxi"
include "socket.pxi"
include "encrypted.pxi"
include "front.pxi"
