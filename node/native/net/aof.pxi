# Appends the replication stream to the AOF without Python, while `AofWriter.direct` (node/aof/writer.py) allows it.

from libc.stdint cimport INT64_MAX


@cython.final
cdef class DirectAof:
    """Writes to the current incremental file, and fsyncs it on the event loop if `appendfsync` is `always`."""

    def __cinit__(self, NativeService service, node):
        self.service, self.replication, self.writer = service, node.replication, node.aof.writer
        self.gate = node.reply_gate
        node.aof.writer.expect_direct_appends()

    cdef bint is_ready(self) except -1:
        """Return whether the AOF is off, or `append` can take the next bytes of the stream."""
        if self.replication.recorder is None:
            return True
        cdef DirectAppendFields direct = self.writer.direct
        if direct is None:
            return False
        cdef int64_t remaining_ms = direct.until_ms - self.service.engine.call.now_ms
        if remaining_ms <= 0 or (remaining_ms > 1000 and direct.until_ms != INT64_MAX):  # The clock may have gone back.
            return False
        if direct.replication_id is not self.replication.id and direct.replication_id != self.replication.id:
            return False
        return self.writer.appended_offset == self.replication.offset

    cdef bint append(self, const char *data, size_t size) except -1:
        """Append the newest bytes of the stream, which the replication offset already includes. `is_ready` must have held.

        Return whether they are as durable as `appendfsync` requires. If not, Python has taken over.
        """
        cdef NativeService service = self.service
        cdef AofWriterFields writer = self.writer
        cdef int64_t offset = self.replication.offset
        if self.replication.recorder is None:
            return True
        cdef DirectAppendFields direct = writer.direct
        if direct is None:
            return self.enter_python(self.replication.recorder.record, (data[:size],))
        cdef int64_t start_ns = service.read_guard_clock(), written_ns
        cdef size_t written = 0
        try:
            written = self.write(direct.file.descriptor, data, size)
        except OSError as error:
            return self.enter_python(writer.finish_direct_write, (data[:size], offset, 0, error))
        if written < size:
            return self.enter_python(writer.finish_direct_write, (data[:size], offset, written, None))
        direct.file.size += size
        writer.written += size
        writer.appended = writer.written
        writer.appended_offset = writer.written_offset = offset
        written_ns = service.read_guard_clock()
        if direct.sync is not None:
            try:
                direct.sync(direct.file.descriptor)
            except OSError as error:
                return self.enter_python(writer.on_loop_fsync_error, (error,))
            writer.synced, writer.synced_offset, self.gate.fsynced_offset = writer.written, offset, offset
        cdef int64_t end_ns = service.read_guard_clock() if direct.sync is not None else written_ns
        if end_ns - start_ns >= direct.report_ms * 1000000:
            self.enter_python(writer.on_slow_direct_append, ((written_ns - start_ns) // 1000000, (end_ns - written_ns) // 1000000))
        return True

    cdef Py_ssize_t write(self, int descriptor, const char *data, size_t size) except -1:
        """Write like `os.write`. On simulated time, call that function, which a simulated disk replaces."""
        cdef Py_ssize_t written
        cdef int error
        if self.service.engine.fixed_time_ms:
            return os.write(descriptor, PyMemoryView_FromMemory(<char *>data, size, PyBUF_READ))
        with nogil:
            written = write(descriptor, data, size)
            error = errno if written < 0 else 0
        if error and error != EINTR:
            raise OSError(error, os.strerror(error))
        return max(written, 0)

    cdef bint enter_python(self, function, tuple arguments) except -1:
        """Call `function`, which may change the node's state, and return False."""
        self.service.counters.entries[ENTRY_AOF] += 1
        self.service.needs_event_loop = True
        function(*arguments)
        return False
