"""The cycles of the leak test: short sequences of requests that leave the data as it was.

Those of a command with keys come from its syntax, and from the templates of the comparison of the two engines.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from random import Random

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Args, Command, Flag
from tests.support.engines.request_templates import BY_KEY_KIND, GENERATORS, GENERIC
from tests.support.generators.keyless_requests import Step, parse_session
from tests.support.generators.syntax_requests import KEY, SETUPS, Template, fill_lines, find_kind, list_templates, name_keys

NUMBER = b"<the-number-i>"
"""Stands for a number of this length that rises with each repetition. As a stream ID, it lies in the future."""
PARITY = b"<parity>"
"""Stands for one of two texts of this length in turn."""
MANY = 70
"""More keys than the native engine keeps unpacked."""

TRAFFIC = {
    "string": "SET k <i> KEEPTTL",
    "hash": "HSET k <i> 1|HEXPIRE k 9000 FIELDS 1 <i>|HDEL k <i>",
    "list": "RPUSH k <i>|LPOP k",
    "set": "SADD k <i>|SREM k <i>",
    "sorted": "ZADD k <i> <i>|ZREM k <i>",
    "geo": "GEOADD k 1 1 <i>|ZREM k <i>",
    "hyperloglog": "PFADD k a|PFCOUNT k",
    "array": "ARSET k <i> a|ARDEL k <i>",
    "stream": "XADD k MAXLEN 5 <i> a 1|XREADGROUP GROUP a a STREAMS k >|XACK k a <i>",
    "json": "JSON.ARRAPPEND k $ <i>|JSON.ARRPOP k $",
    "bf": "BF.ADD k a|BF.EXISTS k <i>",
    "cf": "CF.ADD k <i>|CF.DEL k <i>",
    "cms": "CMS.INCRBY k <i> 1",
    "topk": "TOPK.ADD k <i>",
    "tdigest": "TDIGEST.ADD k <i>|TDIGEST.RESET k",
    "ts": "TS.ADD k <i> 1|TS.DEL k <i> <i>",
    "ft": "FT.SUGADD k <i> 1|FT.SUGDEL k <i>",
    "vector": "VADD k VALUES 2 3 4 <i>|VREM k <i>",
}
"""For each kind of key, requests by which new elements come and go while the key stays."""
TRIMS = {
    "string": "SET k 5",
    "list": "RPUSH k a a|LTRIM k -3 -1",
    "array": "ARDELRANGE k 3 999999999",
    "stream": "XTRIM k MAXLEN 3",
    "json": "JSON.SET k $[0] [1,2]|JSON.ARRTRIM k $ 0 2",
    "cf": "CF.DEL k a",
    "tdigest": "TDIGEST.RESET k",
    "ts": "TS.DEL k 1 +",
}
"""For each kind of key that grows if a request is repeated, the requests that shorten it again."""
_CALL = b"return redis.pcall(unpack(ARGV))"


@dataclass
class Cycle:
    """`steps` to repeat after `setup`. `subject` is a command's name or a session."""

    subject: str
    steps: list[Step]
    setup: list[Args] = field(default_factory=list)

    def __str__(self) -> str:
        steps = [f"+{step}" if isinstance(step, int) else f"{step[0]}: {_format(step[1])}" for step in self.steps]
        return f"after {list(map(_format, self.setup[-9:]))}, repeating {steps[:12]}"


def _format(request: Args) -> str:
    return b" ".join(arg[:30] for arg in request[:16]).decode("ascii", "replace")


def _send(requests: list[Args], client: str = "main") -> list[Step]:
    return [(client, request) for request in requests]


def _fill(lines: str, keys: list[bytes]) -> list[Args]:
    """Return the requests in `lines` for each of `keys`."""
    return [request for key in keys for request in fill_lines(lines.replace("<i>", NUMBER.decode()), key)]


class _Call:
    """One form of a command, on keys whose names end in `suffix`, with the requests that create and delete them."""

    def __init__(self, command: Command, template: Template, suffix: bytes = b"") -> None:
        self.name, self.kind = command.name, find_kind(command)
        self.keys = [b"{b}%d%b" % (number, suffix) for number in range(template.count(KEY))]
        self.request = name_keys(template, self.keys)
        self.creation = _fill(SETUPS[self.kind], self.keys)
        self.deletion = [[b"DEL", *self.keys]]

    def on_new_keys(self, *requests: Args) -> Cycle:
        """Return the cycle that creates the keys, sends `requests` or else the call, and deletes the keys."""
        return Cycle(self.name, _send([*self.creation, *(requests or [self.request]), *self.deletion]))

    def on_missing_keys(self, *before: Args) -> Cycle:
        return Cycle(self.name, _send([*before, self.request, *self.deletion]))

    def before_traffic(self) -> Cycle:
        """Return the cycle that follows one call, which may have changed how the value is kept."""
        return Cycle(self.name, _send(_fill(TRAFFIC[self.kind], self.keys)), [*self.creation, self.request])

    def on_lasting_keys(self) -> Cycle:
        trims = _fill(TRIMS[self.kind], self.keys) if self.kind in TRIMS else []
        return Cycle(self.name, _send([self.request, *trims]), self.creation)


def list_keyed_commands() -> list[Command]:
    """Return the commands that take keys, without those of `keyless_requests.py`."""
    return [
        command
        for command in COMMANDS.iter_with_subcommands()
        if command.key_index and command.group not in ("scripting", "pubsub", "cluster", "transactions")
        if command.name not in ("migrate", "move")
    ]


def _list_forms(command: Command, times: int = 1) -> list[Template]:
    """Return the forms of `command` that have keys, and keep them in their database."""
    return [form for form in list_templates(command, times) if KEY in form and b"DB" not in form]


def generate_form_cycles(commands: list[Command]) -> Iterator[Cycle]:
    """Yield cycles for each form of each of `commands`: on new keys, on lasting ones, and before other traffic."""
    for command in commands:
        for template in _list_forms(command):
            call = _Call(command, template)
            yield call.before_traffic()
            if _may_block(command, template):
                yield from _generate_blocked_cycles(_Call(command, template, NUMBER))
            else:
                yield call.on_lasting_keys()
            yield call.on_new_keys()


def _may_block(command: Command, template: Template) -> bool:
    return bool(command.flags & Flag.BLOCKING) and (command.group != "stream" or b"BLOCK" in template)


def _generate_blocked_cycles(call: _Call) -> Iterator[Cycle]:
    """Yield the cycles in which a client is blocked, and then is served, times out or disconnects."""
    before = _send(_fill("XGROUP CREATE k a $ MKSTREAM", call.keys)) if call.kind == "stream" else []
    for client, ending in (("other", [*_send(call.creation), 5000]), ("other", [5000]), ("new", [])):
        yield Cycle(call.name, [*before, (client, call.request), *ending, *_send(call.deletion)])


def generate_key_cycles(commands: list[Command]) -> Iterator[Cycle]:
    """Yield cycles for each of `commands`: with one key, two in turn, ever new ones, and many in one request."""
    for command in commands:
        template = _list_forms(command)[0]
        for suffix in (b"", PARITY, NUMBER):
            yield _Call(command, template, suffix).on_new_keys()
        if not _may_block(command, template):
            yield _Call(command, template, NUMBER).on_missing_keys()
        for times in (2, MANY):
            if (longer := _list_forms(command, times)[0]).count(KEY) > template.count(KEY):
                yield _Call(command, longer).on_new_keys()


def generate_context_cycles(commands: list[Command]) -> Iterator[Cycle]:
    """Yield cycles for each of `commands`: with errors, in a transaction and in a script."""
    for command in commands:
        call = _Call(command, _list_forms(command)[-1], NUMBER)
        other_type = "SET k 5" if call.kind == "hash" else "HSET k a 5"
        yield call.on_missing_keys(*_fill(other_type, call.keys))
        if not command.flags & Flag.BLOCKING:
            yield call.on_new_keys([*call.request[:-1], b"?"], [*call.request, b"?"], [b"DEL", b"?"])
        yield call.on_new_keys([b"MULTI"], call.request, [b"EXEC"])
        yield call.on_new_keys([b"EVAL", _CALL, b"%d" % len(call.keys), *call.keys, *call.request])


def generate_replica_cycles(commands: list[Command]) -> Iterator[Cycle]:
    """Yield cycles for each read among `commands`, in which the replica or the primary serves it."""
    for command in commands:
        if command.flags & Flag.READONLY:
            call = _Call(command, _list_forms(command)[0], NUMBER)
            yield Cycle(call.name, [*_send(call.creation), ("reader", call.request), *_send(call.deletion)])
            yield call.on_new_keys()


def generate_random_cycles(random: Random) -> Iterator[Cycle]:
    """Yield a cycle for each request template, which follows two random ones on the same keys. Some values are large."""
    for templates in BY_KEY_KIND.values():
        for template in [*templates, *random.sample(GENERIC, 5)]:
            keys = [b"{b}0", b"{b}1"]
            requests = [_fill_randomly(one, keys, random) for one in (*random.choices(templates, k=2), template)]
            yield Cycle(requests[-1][0].decode().lower(), _send([*requests, [b"DEL", *keys]]))


def _fill_randomly(template: list[bytes | str], keys: list[bytes], random: Random) -> Args:
    request = []
    for word in template:
        if isinstance(word, bytes):
            request.append(word)
        else:
            request += GENERATORS[word](random) if len(word) > 1 else [random.choice(keys)]
    return request


def generate_session_cycles(lines: list[str]) -> Iterator[Cycle]:
    """Yield the cycle of each session of `keyless_requests.py`."""
    return (Cycle(line, parse_session(line, NUMBER)) for line in lines)
