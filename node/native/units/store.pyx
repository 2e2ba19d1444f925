"""The keyspace and the tables of large hashes, sets and sorted sets, as Python types."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.ref cimport Py_DECREF, Py_INCREF
from cython cimport final, freelist, no_gc_clear
from libc.stdint cimport INT64_MAX
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from c_engine cimport *

include "store/keyspace.pxi"
include "store/fields.pxi"
include "store/zset_table.pxi"
include "store/mappings.pxi"
include "store/pending_table.pxi"
