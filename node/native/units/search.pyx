"""The tables of search indexes, as Python types."""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_RawFree
from libc.stdlib cimport free
from libc.string cimport memset

from c_engine cimport *
from c_graph cimport *

include "search/tables.pxi"
