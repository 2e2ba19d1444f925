# Write replies that cannot be sent yet: their writes have not left this host, or no other node has confirmed this one since.


cdef class HeldReplies:
    """The links whose replies wait for write confirmation.

    The guard sees them as a single connection, so no Python code runs per link. Whatever they send meanwhile stays in
    their sockets.
    """

    cdef NativeService service
    cdef list links
    cdef object proceed_verdict, wait_verdict

    def __cinit__(self, NativeService service):
        from hashslot.node.engine.gate import GuardVerdict
        self.service, self.links = service, []
        self.proceed_verdict, self.wait_verdict = GuardVerdict.PROCEED, GuardVerdict.WAIT

    cdef list hold_unconfirmed(self, list links):
        """Hold the links with unconfirmed write replies, unless the guard lets them proceed.

        Return the links that may send.
        """
        cdef NativeTransport link
        cdef list unconfirmed = [], others = []
        for link in links:
            must_wait = (
                link.has_new_replies and link.needs_confirmation and link.connection is not None and not link.unbuffered
            )
            (unconfirmed if must_wait else others).append(link)
        if not unconfirmed:
            return links
        verdict = self.service.guard.decide(self, executed=True)
        if verdict is self.proceed_verdict:
            self.service.read_guard()
            return links
        for link in unconfirmed:
            link.is_held = True
        self.links += unconfirmed
        if verdict is not self.wait_verdict:
            self.on_released(False)
        return others

    def on_released(self, bint still_owner):
        """Send the held replies if `still_owner`. Otherwise this node has lost slots, and no client may see them."""
        cdef NativeTransport link
        cdef list links
        links, self.links = self.links, []
        if still_owner:
            self.service.send_if_confirmed(links)
            return
        for link in links:
            link.is_queued = link.is_held = False
            try:
                link.connection.withhold_until_fsync()
                link.connection.on_released(False)
            except Exception:
                link.handle_internal_error()
