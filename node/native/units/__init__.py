"""The Cython code of the native engine, in units that are compiled separately. core.pyx imports them.

A unit's .pyx file includes its parts from the other directories. Its .pxd file declares what other units may use. Only
`service` and `dispatcher` use each other: the service owns the dispatcher, which calls back for each request.
"""
