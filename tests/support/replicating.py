"""A primary and a replica in process, without a connection between them."""

from hashslot.node.protocol.errors import CommandError
from tests.support.harness import Harness
from tests.support.oracle.oracle import PropagationRecorder


def replicate(requests: str, **settings: str) -> tuple[Harness, Harness]:
    """Run `requests`, which semicolons separate, on a primary. Return it and its replica."""
    primary, replica = Harness(settings=settings), Harness()
    recorder, stream = PropagationRecorder(primary), replica.connect()
    stream.is_primary = True
    for request in requests.split(";"):
        for command in recorder.capture(*request.encode().split()):
            assert not isinstance(replica.node.run(stream, command), CommandError)
    return primary, replica
