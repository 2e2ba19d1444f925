# Scripts of the usual kind, short ones that read and write a few keys: their requests, and the commands that they call, take no
# way through Python. `node/scripts` defines what happens; whatever is out of the ordinary is left to it.

cdef enum:
    SCRIPT_ARGS = 16            # a request with more arguments, and a call with more, is for Python


cdef class Scripting:
    """Runs EVALSHA. It is also `redis.call`, whoever runs a script: see `Calls.host` in node/scripts/calls.py."""

    cdef NativeService service
    cdef object runner          # node.scripts.running.Runner
    cdef object known           # the node's scripts by their names
    cdef object evalsha         # its node.engine.registry.Command
    cdef uint64_t *spans        # in which its times are counted
    cdef object words           # what a client is told to have asked for last
    cdef object call            # redis.call in Python
    cdef object run_few, run_plain, memory_used     # of the interpreter
    cdef size_t memory_max
    cdef object client          # whose script runs natively; None while there is none
    cdef bint entered           # Python's context was made ready for this script
    cdef Table *table           # of the slot in which its keys are; NULL where there are no slots
    cdef int slot
    cdef Buffer out             # what a command answers

    def __init__(self, NativeService service, node):
        self.service, self.runner, self.known = service, node.script_runner, node.scripts.by_name
        self.evalsha, self.words = node.commands.by_name[b"evalsha"], [b"EVALSHA"]
        self.call = self.runner.install_native_call(self)
        self.memory_max = self.runner.memory_max

    def __dealloc__(self):
        free(self.out.at)

    # redis.call ---------------------------------------------------------------------------------------------------------

    def __call__(self, *given):
        """What the command answers, as `Calls` says it. Nothing is raised: a script would get hold of the exception."""
        if self.client is None or <size_t>self.memory_used() > self.memory_max:
            return self.call(*given)
        answer = self.answer_to(given)
        if answer is not NotImplemented:
            return answer
        return self.ask_python(given)

    def stop(self):
        """The script has turned something, so that it is none of the usual kind any more: its further calls are for Python."""
        if self.client is not None:
            self.service.tell()
            if not self.entered:
                self.entered = True
                self.runner.enter_from_native(self.client, self.slot)
            self.client = None

    cdef object answer_to(self, tuple given):
        """The answer of a native command; NotImplemented where there is none."""
        cdef Engine *engine = self.service.engine
        cdef Request request
        cdef Text[SCRIPT_ARGS] argv
        cdef Py_ssize_t at, count = len(given)
        if not 0 < count <= SCRIPT_ARGS:
            return NotImplemented
        for at in range(count):
            if type(given[at]) is not bytes:
                return NotImplemented
            argv[at].at, argv[at].size = PyBytes_AS_STRING(given[at]), PyBytes_GET_SIZE(given[at])
        request.argc, request.argv = <int>count, argv
        self.out.size = 0
        if not serve_one(engine, &request, self.table):
            return NotImplemented
        if engine.is_notable:
            self.service.tell()
            self.service.node.command_log.record(
                self.client, <object>request.command.python, list(given), self.service.counters.ns_of(engine.last.ticks)
            )
        return self.read_answer()

    cdef object read_answer(self):
        cdef const char *at = self.out.at
        cdef size_t size = self.out.size
        cdef size_t head = 1
        cdef int64_t number
        if at[0] == b"$":
            if at[1] == b"-":
                return False
            while at[head] != b"\n":
                head += 1
            return PyBytes_FromStringAndSize(at + head + 1, size - head - 3)
        if at[0] == b":" and read_number(at + 1, size - 3, &number):
            return number
        if at[0] == b"+":
            return PyBytes_FromStringAndSize(at + 1, size - 3), 1
        return PyBytes_FromStringAndSize(at, size), 3

    cdef object ask_python(self, tuple given):
        """Let Python run the command: it is told what was done, and may change everything that was known here."""
        cdef NativeService service = self.service
        client = self.client
        service.tell()
        if not self.entered:
            self.entered = True
            self.runner.enter_from_native(client, self.slot)
        answer = self.call(*given)
        service.look()
        if service.usual and service.writes and not service.stream.feeding:
            service.enter(client.database)
            self.lay_out()
        else:
            self.client = None      # The rest of the script is for Python too.
        return answer

    cdef int lay_out(self) except -1:
        """Let commands answer to the script."""
        cdef Call *call = &self.service.engine.call
        call.resp, call.out = 2, &self.out
        return 0

    # EVALSHA ------------------------------------------------------------------------------------------------------------

    cdef bint serve(self, Link link, const Request *r) except -1:
        """Run a script and write its reply. False when this request is for Python: then nothing has happened."""
        cdef NativeService service = self.service
        cdef Slots *slots = service.engine.call.slots
        cdef Table *table
        cdef int count
        cdef size_t before = link.out.size
        cdef uint64_t began = ticks_now()
        if not 3 <= r.argc <= SCRIPT_ARGS or r.argv[2].size != 1 or not is_word(&r.argv[0], b"EVALSHA"):
            return False
        if service.engine.granted != NULL or service.engine.costs.ns != NULL:
            return False
        count = r.argv[2].at[0] - c"0"
        if not 0 <= count <= r.argc - 3 or not service.writes or service.stream.feeding:
            return False
        if heap_live > service.engine.heap_max and not make_room(service.engine):
            return False
        script = self.known.get(PyBytes_FromStringAndSize(r.argv[1].at, r.argv[1].size))
        if script is None or not script.can_run_natively:
            return False
        self.table, self.slot = NULL, 0
        if slots.count > 1:
            if count != 1:
                return False
            self.table = slots_table(slots, r.argv[3].at, r.argv[3].size)
            self.slot = <int>(self.table - slots.tables)
            if not service.engine.served[self.slot] or (service.engine.watched != NULL and service.engine.watched[self.slot]):
                return False
        script.recently_used = True
        plain = script.can_reuse_tables and count <= 2 and r.argc <= 9
        if self.run_few is None:
            interpreter = self.runner.interpreter
            self.run_few, self.run_plain = interpreter.run_on_stack, interpreter.run_with_reused_tables
            self.spans = spans_at(self.evalsha.get_or_create_histogram())
            self.memory_used = interpreter.memory_used
        slot_add(self.evalsha, &COMMAND, CALLS, 1)
        self.client, self.entered = link.client, False
        self.lay_out()
        try:
            if plain and r.argc == 4:
                outcome = self.run_plain(script.body, count, PyBytes_FromStringAndSize(r.argv[3].at, r.argv[3].size))
            elif plain:
                outcome = self.run_plain(script.body, count, *args_from(r, 3))
            else:
                outcome = self.run_few(script.body, link.resp, count, *args_from(r, 3))
        except Exception as error:
            outcome = error
        native, self.client = self.client is not None, None
        if <size_t>self.memory_used() > self.memory_max:
            self.runner.collect_garbage()
        if self.entered or type(outcome) is not bytes and type(outcome) is not int:
            if native:
                service.tell()
            outcome = self.runner.finish_native_script(link.client, script, outcome, self.entered)
            service.look()
        self.count(link, r, ticks_now() - began)
        self.reply(link, outcome)
        self.note(link, before)
        return True

    cdef int count(self, Link link, const Request *r, uint64_t ticks) except -1:
        """The script took so long."""
        cdef NativeService service = self.service
        cdef int64_t ns = service.counters.ns_of(ticks)
        slot_add(self.evalsha, &COMMAND, NSEC, ns)
        count_spans(service.engine, self.spans, ticks, 1)
        if ticks >= service.engine.notable.ticks:
            service.tell()
            service.node.command_log.record(link.client, self.evalsha, args_from(r, 0), ns)
        return 0

    cdef int reply(self, Link link, outcome) except -1:
        """outcome: bytes or int; whatever else the reply is comes in a list, encoded."""
        cdef Call *call = &self.service.engine.call
        cdef bint done
        call.out = &link.out
        if type(outcome) is bytes:
            done = reply_text(call, PyBytes_AS_STRING(outcome), PyBytes_GET_SIZE(outcome))
        elif type(outcome) is int:
            done = reply_number(call, outcome)
        else:
            done = reply_line(call, PyBytes_AS_STRING(outcome[0]), PyBytes_GET_SIZE(outcome[0]))
        if not done:
            raise MemoryError
        return 0

    cdef int note(self, Link link, size_t before) except -1:
        """There is a reply, from this place of the link's buffer on."""
        cdef Counters counters = self.service.counters
        link.served += 1
        if not link.answered:
            link.answered = True
            link.fresh = before
            counters.counted[WRITES] += 1
        link.late = link.late or self.service.stream.behind
        counters.counted[OUTPUT_BYTES] += link.out.size - before
        if link.last != NULL or link.client.last_request is not self.words:
            link.last = NULL
            link.client.last_request = self.words
        return self.service.leave_later(link)
