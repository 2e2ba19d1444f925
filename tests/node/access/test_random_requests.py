"""Random users send random requests, mostly served natively. Exactly the requests that ACL DRYRUN rejects must be denied."""

import random
from pathlib import Path

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Flag
from tests.support.oracle.oracle import SEED
from tests.support.oracle.random_acl import generate_request, generate_user_rules
from tests.support.oracle.replies import RawConnection
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

USERS = 40
REQUESTS = 100


def test_denials_match_acl_dryrun(tmp_path: Path) -> None:
    source = random.Random(SEED)
    unfit = Flag.BLOCKING | Flag.ADMIN | Flag.PUBSUB
    chosen = [one for one in COMMANDS if one.key_index and not one.flags & unfit and one.name != "migrate"]
    wrong, allowed = [], 0
    with start("hashslot", tmp_path) as server:
        root, user = RawConnection(server.port), RawConnection(server.port)
        for _ in range(USERS):
            rules = generate_user_rules(source, [one.name for one in chosen])
            assert root.call(b"ACL", b"SETUSER", b"drawn", b"reset", *(one.encode() for one in rules)).value == b"OK"
            assert user.call(b"AUTH", b"drawn", b"x").value == b"OK"
            requests = [[word.encode() for word in generate_request(source, source.choice(chosen))] for _ in range(REQUESTS)]
            for words in requests:
                is_refused = b"has no permissions" in (root.call(b"ACL", b"DRYRUN", b"drawn", *words).value or b"")
                reply = user.call(*words)
                allowed += not is_refused
                if is_refused != (reply.kind == "-" and reply.value.startswith(b"NOPERM")):
                    wrong.append(f"{' '.join(rules)}\n  {b' '.join(words).decode()}\n  {reply!r}")
    assert not wrong, "\n".join([*wrong[:10], str(len(wrong))])
    assert allowed > USERS * REQUESTS // 20
