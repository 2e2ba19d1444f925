"""No client input crashes a node: corrupt requests and payloads get the same bytes from both engines.

HASHSLOT_FUZZ_SEED sets the random seed, and HASHSLOT_ENGINE_REQUESTS the amount of input.
"""

import re
from collections.abc import Iterable
from random import Random

import pytest

from hashslot.node.protocol import resp
from tests.node.native.engine_pair import REQUESTS, engine_pair
from tests.support.engines.random_scripts import Script, Step, generate_script
from tests.support.generators.dump_payloads import payloads
from tests.support.generators.raw_requests import BAD, ERRORS, FINE, TYPE_BYTE_WITHOUT_CRLF, WHOLE
from tests.support.generators.restore_requests import USES, make_restore_request, requests_for_type
from tests.support.harness import encode_argument
from tests.support.oracle.random_requests import RANDOM_REPLY_COMMANDS
from tests.support.seeds import FUZZ_SEED

_CASES = 50
"""Cases per script."""
_START: Script = [
    ("standalone", 1 << 20, []),
    ("send", -1, [resp.encode_request([b"CONFIG", b"SET", b"proto-max-bulk-len", b"1048576"])]),
]
"""These limits keep corrupt input from making a server allocate much."""
_KNOWN = [data for table in (ERRORS, FINE) for data in table.values()]
_KNOWN += [data for data, _ in WHOLE.values()] + [data for data, _, _ in BAD.values()]
_SIGNS = b"*$+:-~>%|(=#,_\r\n 019a\0\xff"

_ENGINE_SPECIFIC = (*RANDOM_REPLY_COMMANDS, "MEMORY")
"""Commands whose replies are random or are sizes, and so differ between the engines."""


def _play(scripts: Iterable[Script]) -> None:
    with engine_pair() as both:
        for steps in scripts:
            if both.is_failing(steps):
                pytest.fail(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}:\n{both.describe_failure(steps)}", pytrace=False)


def _corrupt(random: Random, data: bytes) -> bytes:
    changed = bytearray(data)
    for _ in range(random.choice((0, 1, 1, 2, 5))):
        at = random.randrange(len(changed) or 1)
        how = random.randrange(4)
        if how == 0:
            changed[at : at + 1] = bytes([random.choice(_SIGNS)])
        elif how == 1:
            changed[at:at] = bytes([random.choice(_SIGNS)])
        elif how == 2:
            del changed[at : at + random.choice((1, 2, 9))]
        else:
            changed[at:at] = changed[at : at + random.choice((1, 4, 20))]
    return bytes(changed)


def _bad_requests(seed: str) -> Script:
    """Return a script of corrupt requests, each from its own client."""
    random = Random(seed)
    usual = [step for step in generate_script(seed) if step[0] == "send" and step[2]]
    # If corrupted, these could have several elements to choose from, or become INFO. The engines would then differ.
    usual = [
        (name, client, [part for part in parts if not re.search(b"one:|ZSCAN|RANDOMKEY|INFO", part)])
        for name, client, parts in usual
    ]
    steps: list[Step] = list(_START)
    for client in range(_CASES):
        parts = [random.choice(_KNOWN) for _ in range(random.randrange(3))] + random.choice(usual)[2][:5]
        data = _corrupt(random, b"".join(parts))
        if TYPE_BYTE_WITHOUT_CRLF.search(data):
            continue
        cut = random.randrange(len(data) + 1) if random.random() < 0.5 else 0
        steps += [("send", client, [data[:cut]]), ("send", client, [data[cut:]])]
    return [*steps, ("end", 0, [])]


def test_corrupt_requests_get_the_same_replies_from_both_engines() -> None:
    _play(_bad_requests(f"{FUZZ_SEED} bad {number}") for number in range(REQUESTS // 1000))


def test_corrupt_restore_payloads_get_the_same_replies_from_both_engines() -> None:
    bodies = payloads()

    def drawn(number: int) -> Script:
        random = Random(f"{FUZZ_SEED} payloads {number}")
        steps: list[Step] = []
        for _ in range(_CASES):
            requests = [make_restore_request(random, bodies), *requests_for_type(random.choice(list(USES)))]
            steps.append(
                (
                    "send",
                    0,
                    [
                        resp.encode_request(list(map(encode_argument, one)))
                        for one in requests
                        if one[0] not in _ENGINE_SPECIFIC
                    ],
                )
            )
        return [*_START, *steps, ("end", 0, [])]

    _play(map(drawn, range(REQUESTS // 1000)))
