# Appends the replication stream to the AOF without Python, while `AofWriter.direct` (node/aof/writer.py) allows it.

from libc.stdint cimport INT64_MAX

cdef extern from "algorithms/batches.h":
    enum: BATCH_HEADER_MAX
    size_t format_batch_header(char *header, const char *payload, size_t size, uint64_t salt, uint64_t start, uint64_t unsynced)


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
        service.write_noops()
        cdef DirectAppendFields direct = writer.direct
        if direct is None:
            return self.enter_python(self.replication.recorder.record, (data[:size],))
        cdef int64_t start_ns = service.read_guard_clock(), written_ns
        cdef IncrementFileFields file = direct.file
        cdef bint is_written, is_write_durable = False
        try:
            if file.size >= file.prepared_size:
                is_written = self.write(file, data, size)
            else:
                payload = data[:size]
                is_write_durable = direct.sync is not None and file.start_durable_write(payload, writer.brief_fsync)
                is_written = is_write_durable or file.write(payload)[1] is None
        except OSError:
            is_written = False
        if not is_written:
            return self.enter_python(writer.retry_direct_append, (data[:size], offset))
        writer.written += size
        writer.appended = writer.written
        writer.appended_offset = writer.written_offset = offset
        written_ns = service.read_guard_clock()
        if direct.sync is not None:
            try:
                if is_write_durable:
                    writer.brief_fsync.wait_for_write()
                else:
                    direct.sync(file.descriptor)
            except OSError as error:
                return self.enter_python(writer.on_loop_fsync_error, (error,))
            writer.synced, writer.synced_offset, self.gate.fsynced_offset = writer.written, offset, offset
            file.synced_size = file.size
        cdef int64_t end_ns = service.read_guard_clock() if direct.sync is not None else written_ns
        if end_ns - start_ns >= direct.report_ms * 1000000:
            self.enter_python(writer.on_slow_direct_append, ((written_ns - start_ns) // 1000000, (end_ns - written_ns) // 1000000))
        if direct.sync is not None and file.size >= file.prepare_at:
            self.enter_python(writer.prepare_space, ())
        return True

    cdef bint write(self, IncrementFileFields file, const char *data, size_t size) except -1:
        """Append a batch beyond any prepared space, and return whether all of it was written.

        On simulated time, call `os.write`, which a simulated disk replaces.
        """
        cdef char[BATCH_HEADER_MAX] header
        cdef size_t header_size = format_batch_header(header, data, size, file.salt, file.size, file.size - file.synced_size)
        cdef iovec[2] parts
        cdef Py_ssize_t written
        if self.service.engine.fixed_time_ms:
            os.lseek(file.descriptor, file.size, os.SEEK_SET)
            written = os.write(file.descriptor, header[:header_size] + data[:size])
        else:
            parts[0].iov_base, parts[0].iov_len = <void *>header, header_size
            parts[1].iov_base, parts[1].iov_len = <void *>data, size
            with nogil:
                written = writev(file.descriptor, parts, 2) if lseek(file.descriptor, file.size, SEEK_SET) >= 0 else -1
        if written != <Py_ssize_t>(header_size + size):
            return False
        file.size += written
        file.batch_count += 1
        return True

    cdef bint enter_python(self, function, tuple arguments) except -1:
        """Call `function`, which may change the node's state, and return False."""
        self.service.counters.entries[ENTRY_AOF] += 1
        self.service.needs_event_loop = True
        function(*arguments)
        return False
