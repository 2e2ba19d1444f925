# Replies of writes that may not leave yet: what they rest on has not left this host, or nobody has confirmed this node since.


cdef class Uncovered:
    """Whose replies wait together. For the guard that is one connection: no Python code runs for each of them, and what they
    send meanwhile stays in their sockets."""

    cdef NativeService service
    cdef list links
    cdef object go_on, wait

    def __cinit__(self, NativeService service):
        from hashslot.node.engine.gate import GuardVerdict
        self.service, self.links = service, []
        self.go_on, self.wait = GuardVerdict.PROCEED, GuardVerdict.WAIT

    cdef list keep(self, list leaving):
        """Replies are about to leave while those of writes may not. Returns whose may."""
        cdef Link link
        cdef list late = [], others = []
        for link in leaving:
            waits = link.answered and link.late and link.connection is not None and not link.at_once
            (late if waits else others).append(link)
        if not late:
            return leaving
        verdict = self.service.guard.decide(self, executed=True)
        if verdict is self.go_on:
            self.service.ask_guard()
            return leaving
        for link in late:
            link.kept_back = True
        self.links += late
        if verdict is not self.wait:
            self.on_released(False)
        return others

    def on_released(self, bint kept):
        """The guard knows what becomes of them: they leave, or nobody may see them."""
        cdef Link link
        cdef list links
        links, self.links = self.links, []
        if kept:
            self.service.let_leave(links)
            return
        for link in links:
            link.leaves = link.kept_back = False
            try:
                link.connection.withhold_until_fsync()
                link.connection.on_released(False)
            except Exception:
                link.fail()
