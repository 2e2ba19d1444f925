# Types for the compiled form of timeout_clock.py (see node/native/compiled_modules.py).

cdef class TimeoutClock:
    cdef object _offset_ms, _read_monotonic_ms, _stopped_at_ms
