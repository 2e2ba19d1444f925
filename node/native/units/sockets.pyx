"""Reads and writes the sockets of clients, and the stream from a primary."""

import logging
import os
import sys

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.pycapsule cimport PyCapsule_GetPointer
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdlib cimport free, malloc
from libc.string cimport memchr, memcmp, memcpy, memmove, strlen

from c_counters cimport *
from c_engine cimport *
from c_requests cimport *
from c_system cimport *

from .bridge cimport ENTRY_PRIMARY, encode_request
from .service cimport GETACK, HIGH_WATER, NO_LIMIT, NativeService, NativeTransport, StreamProbe, append_to_backlog, database_tables
from .shared_fields cimport *

cdef object log = logging.getLogger("hashslot")

include "net/applier.pxi"
include "net/read_batcher.pxi"
include "net/socket.pxi"
include "net/primary_stream.pxi"
include "net/acceptor.pxi"
include "net/tls.pxi"
include "net/transport_adapter.pxi"
