"""A command whose reply waits for no commit gives the same reply whatever the data is."""

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.resp import encode_request
from tests.support.engines.connections import ServedNode
from tests.support.engines.socketless import two_node_cluster
from tests.support.generators.keyless_requests import CLUSTER_SESSIONS, STANDALONE_SESSIONS, parse_session

DIAGNOSTICS = {"info", "debug", "hotkeys|get", "latency|histogram", "memory|doctor", "memory|malloc-stats"}
"""These describe the process, and must answer while it cannot commit."""
REPAIRS = {"cluster|flushslots", "cluster|addslotsrange"}
"""An operator needs the first while the node cannot commit. It refuses if there are keys, and the second then fails too."""


def run_session(line, *, clustered, has_data):
    """Return each command of the session `line` that is labelled as revealing nothing, with its reply."""
    cluster = two_node_cluster() if clustered else None
    served = ServedNode(native=False, cluster=cluster, settings={"slowlog-log-slower-than": "-1"})
    clients, replies = {}, []
    if has_data:
        for request in ("SET {b}k 1 EX 900", "HSET {b}h a 1", "FUNCTION LOAD <library>", "FT.CREATE old SCHEMA a TEXT"):
            served.node.run(served.harness.client, parse_session(request, b"7")[0][1])
        served.harness.run("CONFIG", "RESETSTAT")
    for step in parse_session(line, b"7"):
        if isinstance(step, tuple):
            name, request = step
            client = clients[name] = clients.get(name) or served.connect()
            client.send(encode_request(request))
            command = COMMANDS.find_by_full_name(b"|".join(request[:2])) or COMMANDS.find(request[0])
            reply = client.take()
            if command is not None and command.reveals is Reveals.NOTHING:
                replies.append((command.name, reply))
    return replies


def test_reply_that_waits_for_no_commit_does_not_depend_on_the_data(tmp_path, monkeypatch):
    """Any other command must have keys or the flag `readonly`, or be among the `_UNFLAGGED_READS` of registry.py."""
    monkeypatch.chdir(tmp_path)
    called, revealing = set(), set()
    for clustered, lines in ((False, STANDALONE_SESSIONS), (True, CLUSTER_SESSIONS)):
        for line in lines:
            without, with_data = (run_session(line, clustered=clustered, has_data=flag) for flag in (False, True))
            called |= {name for name, _ in without}
            revealing |= {one[0] for one, other in zip(without, with_data, strict=True) if one != other}
    assert revealing - DIAGNOSTICS - REPAIRS == set()
    labelled = [command for command in COMMANDS.iter_with_subcommands() if command.reveals is Reveals.NOTHING]
    assert {command.name for command in labelled if not command.subcommands} - called == set()
