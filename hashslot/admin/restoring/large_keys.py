"""Restore a key whose value comes in pieces. Performs I/O.

One RESTORE of a large value would stop its owner for seconds, and needs the whole value in memory on both sides. So the
pieces are added to a scratch key with ordinary commands, and that key is renamed when it is complete.
"""

from contextlib import suppress

from hashslot.admin.remote.connection import AdminError, CommandArg, ErrorReply
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.inspector import PendingKey
from hashslot.admin.restoring.payloads import UnsupportedKeyError, build_refusal, build_scratch_key, list_piece_requests
from hashslot.admin.restoring.tally import quote_key


class LargeKey:
    """A key that is being assembled on its owner. All methods raise AdminError if the owner fails or refuses a command.

    Attributes:
        existed: Whether the owner had the key.
        gone_ms: The latest `PendingKey.gone_ms` of the pieces so far.
    """

    def __init__(self, primaries: Primaries, first: PendingKey, *, replaces: bool) -> None:
        """Prepare to restore a large value piece by piece under a temporary key. `first` is its first piece.

        Deletes any temporary key that an interrupted restore has left behind.
        """
        self.record, self._replaces = first.record, replaces
        self._scratch_key = build_scratch_key(self.record.key)
        key, database = self.record.key, self.record.db
        primaries.execute_for_key(key, "UNLINK", self._scratch_key, database=database)
        self.existed = bool(primaries.execute_for_key(key, "EXISTS", key, database=database))
        self.owner = primaries.find_owner(key)
        self.gone_ms = first.gone_ms

    @property
    def is_kept(self) -> bool:
        """Whether the key already exists on its owner and will not be replaced, so that no piece has to be sent."""
        return self.existed and not self._replaces

    def add(self, piece: PendingKey) -> None:
        """Append `piece` of the large value to the temporary key in which the value is assembled on the server.

        A refused command is not retried, because the commands are not idempotent.
        """
        self.gone_ms = None if self.gone_ms is None or piece.gone_ms is None else max(self.gone_ms, piece.gone_ms)
        if self.is_kept:
            return
        try:
            requests = list_piece_requests(self._scratch_key, piece.value.encoded)
        except UnsupportedKeyError as error:
            raise AdminError(f"{quote_key(self.record.key)} cannot be restored, because {error}") from None
        if self.record.expire_ms is not None:
            requests.append([b"PEXPIREAT", self._scratch_key, b"%d" % self.record.expire_ms])
        for request, reply in zip(requests, self.owner.execute_many(requests, self.record.db), strict=True):
            if isinstance(reply, ErrorReply):
                raise build_refusal(self.owner, request[0].decode(), reply)

    def finish(self) -> bool:
        """Rename the temporary key, in which the value was assembled, to the real key. Return False if it has expired."""
        if self.is_kept:
            return True
        try:
            if not self._execute("RENAME" if self._replaces else "RENAMENX", self._scratch_key, self.record.key):
                self.existed = True
                self._execute("UNLINK", self._scratch_key)
        except ErrorReply as error:
            if self.gone_ms is None or "no such key" not in error.text:
                raise
            return False
        return True

    def abandon(self) -> None:
        """Delete the temporary key in which the large value was being assembled. Errors from the server are ignored."""
        with suppress(AdminError):
            self._execute("UNLINK", self._scratch_key)

    def _execute(self, *args: CommandArg) -> object:
        """Run one command in the key's database, and return its reply."""
        return self.owner.execute(*args, database=self.record.db)
