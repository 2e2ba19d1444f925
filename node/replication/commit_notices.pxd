# Types for the compiled form of commit_notices.py (see node/native/compiled_modules.py).

cdef class CommitNotices:
    cdef object _held_replies, _cluster, _record_notice

    cpdef bytes take(self, replica, recorded_offset)
