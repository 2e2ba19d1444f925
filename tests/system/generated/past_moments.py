"""Keeps the oracle's data of random seconds, and requires that the nodes' files restore exactly that."""

import tempfile
from contextlib import redirect_stdout
from pathlib import Path
from random import Random
from unittest.mock import patch

from hashslot.admin.backup.aof_source import open_files
from hashslot.admin.byte_progress import ignore_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.restoring.payloads import decode_value
from hashslot.node.commands.server.debug import compute_value_digest
from hashslot.node.persistence.raw_values import list_batch_records
from hashslot.node.types.hash import Hash
from tests.support.simulated.actors import Finding
from tests.system.generated.world import World

_BLOCKING_KEYS = (b"}q", b"}r")
"""The oracle gets the requests of `block_on_keys` only when they have ended, which may be seconds later."""
_MOMENTS = 2
"""Each takes a process for every shard."""


def _describe(value: object, expire_ms: int | None, now_ms: int) -> object:
    """Return what a client could see of a key from `now_ms` on, or None if it has expired."""
    if expire_ms is not None and expire_ms <= now_ms:
        return None
    if not isinstance(value, Hash):
        return expire_ms, compute_value_digest(value, False)
    times = {} if value.expiries is None else value.expiries.by_field
    fields = {name: (text, times.get(name)) for name, text in value.as_mapping().items() if times.get(name, 2**63) > now_ms}
    return (expire_ms, fields) if fields else None


class PastMoments:
    """Reads the oracle in its memory, so that the run is the same as without it."""

    def __init__(self, world: World, random: Random) -> None:
        self._world, self._random = world, random
        self._moments: list[tuple[int, dict[bytes, object]]] = []
        self._seconds = 0

    def on_new_second(self, second: int) -> None:
        """Perhaps keep the oracle's data. Each second is equally likely to be kept in the end."""
        self._seconds += 1
        index = len(self._moments) if len(self._moments) < _MOMENTS else self._random.randrange(self._seconds)
        if index < _MOMENTS:
            database = self._world.platform.get_database(self._world.oracle)
            values = {key: database.get_mapping(key).get(key) for key in list(database.keys())}
            data = {key: _describe(value, database.expires.get(key), second * 1000) for key, value in values.items()}
            self._moments[index : index + 1] = [(second, data)]

    def check(self) -> None:
        directories = [host.directory for host in self._world.hosts if any(host.directory.glob("*/*.manifest"))]
        for second, expected in self._moments:
            with tempfile.TemporaryDirectory() as scratch, patch("os.fsync"), redirect_stdout(None):
                try:
                    batches = open_files(directories, second, Path(scratch)).read_batches(ignore_progress)
                    records = [record for batch in batches for record in list_batch_records(batch)]
                except AdminError as error:
                    raise Finding("past not restored", f"at second {second}, {error}") from None
            actual = {
                each.key: _describe(decode_value(each.value.encoded), each.expire_ms, second * 1000) for each in records
            }
            keys = [key for key in {*actual, *expected} if not key.endswith(_BLOCKING_KEYS)]
            if wrong := sorted(key for key in keys if actual.get(key) != expected.get(key)):
                examples = [(key, actual.get(key), expected.get(key)) for key in wrong[:5]]
                raise Finding("different past", f"at second {second}, restored and expected: {examples}")
            if len(actual) < len(records):
                raise Finding("different past", f"at second {second}, a key is restored twice")
            self._world.counts["restore_past_moment"] += 1
