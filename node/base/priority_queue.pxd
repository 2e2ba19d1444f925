# Types for the compiled form of priority_queue.py (see node/native/compiled_modules.py).

cdef class PriorityQueue:
    cdef dict _priorities
    cdef list _heap
