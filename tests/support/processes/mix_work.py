"""Run the application mixes of the benchmark under valgrind, and count the instructions of each. Run as a program.

It prints the names of the mixes as JSON. Each has two counts for `STEPS` steps: without and with a replica.
"""

import gc
import json
import os
from functools import partial

from hashslot.node.protocol.resp import encode_request
from tests.support.engines.socketless import ClientTransport, SocketlessServer
from tests.support.generators.mix_definitions import FUNCTIONS, MIXES, SCRIPTS, USERS, Mix
from tests.support.processes.instruction_counts import InstructionCounter

STEPS = 32


def encode_steps(mix: Mix, steps: range) -> bytes:
    return b"".join(encode_request(line.encode().split()) for step in steps for line in mix.step(step))


def prepare(mix: Mix, *, propagates: bool) -> ClientTransport:
    """Return the client of a new node on which each key of `mix` has been used."""
    stage = SocketlessServer(None, 1_000)
    if propagates:
        stage.node.replication.open_backlog()
    client = ClientTransport(stage)
    setup = [["FUNCTION", "LOAD", FUNCTIONS], *(["SCRIPT", "LOAD", script] for script in SCRIPTS.values())]
    # Under valgrind, any command may take long enough for the slow log, whose instructions would then be counted.
    setup.append(["CONFIG", "SET", "slowlog-log-slower-than", "1000000000"])
    setup += [line.split() for line in mix.setup()]
    chunks = [encode_request([arg.encode() for arg in args]) for args in setup]
    chunks += [encode_steps(mix, range(first, first + 50)) for first in range(0, USERS, 50)]
    for chunk in chunks:
        client.protocol.data_received(chunk)
        stage.fake_loop.run_pending()
        assert b"-ERR" not in client.take()
    return client


def main() -> None:
    gc.disable()
    mixes = {name: mix for name, mix in MIXES.items() if not (mix.peer_setup or mix.peer_step)}
    work = [
        partial(prepare(mix, propagates=propagates).protocol.data_received, encode_steps(mix, range(USERS, USERS + STEPS)))
        for mix in mixes.values()
        for propagates in (False, True)
    ]
    counter = InstructionCounter()
    for action in work:
        counter.count(action)
    print(json.dumps(list(mixes)), flush=True)
    os._exit(0)  # Freeing the data under valgrind would take seconds.


if __name__ == "__main__":
    main()
