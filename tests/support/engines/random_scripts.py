"""Generate random client traffic for `player.py` from `request_templates.py` and `lua_templates.py`.

Ordinary clients send requests, transactions and Lua scripts. Other clients block, subscribe or track the same few keys.
"""

from collections.abc import Callable
from random import Random

from hashslot.node.protocol import resp
from tests.support.engines import lua_templates
from tests.support.engines import request_templates as templates
from tests.support.engines.request_templates import GENERATORS, KEY_KINDS, Args, Template
from tests.support.oracle.random_requests import RANDOM_REPLY_COMMANDS, generate_sequence

Step = tuple[str, int, list[bytes]]
"""One step for `player.py`: the name of a method, a number and a list of bytes."""
Script = list[Step]

_TAGS = (b"", b"{a}", b"{b}", b"{c}", b"{d}")
"""Keys with the same hash tag share a slot. Without a tag, each key has its own."""
_HIGH_STATE_CHANGE_RATE = 0.05
_BLOCKING_COMMANDS = {template[0] for template in templates.BLOCKING} - {b"XREAD", b"XREADGROUP"}
_SCAN_OPTIONS = (b"", b"", b"MATCH [hz]*", b"MATCH *{a}", b"TYPE list", b"MATCH ?1* TYPE string")
_BAD_ARGUMENTS = (
    b"x", b"", b"-1", b"1.5", b"0", b"9223372036854775807", b"9223372036854775808", b"nan", b"(", b"3 ", b"NX", b"GET", b"*",
)  # fmt: skip
"""None of these makes a server allocate much: as offsets and counts they are either rejected or small."""
_EXCLUDED_COMMANDS = ("CARRY", "KEYS", "ZSCAN", "MULTI", "EXEC", "DISCARD")
"""CARRY is not a command, the order of KEYS and ZSCAN is unspecified, and transactions come from the templates here."""


class RequestGenerator:
    """Generates random requests. If `clustered`, they include cluster commands.

    Each generator has its own mix, so that some concentrate on a few keys of one type, or on transactions.
    """

    def __init__(self, random: Random, *, clustered: bool) -> None:
        self._random = random
        self._states = [templates.STATES, *[templates.CLUSTER_STATES] * clustered]
        self.may_broadcast = random.random() < 0.1
        """Whether clients may track with BCAST, in which case none may block or be paused.

        BCAST sends one message per event-loop iteration, and the engines resume waiting clients in different iterations.
        """
        self._state_change_rate = 0.0 if self.may_broadcast else random.choice((0.0, 0.004, 0.004, _HIGH_STATE_CHANGE_RATE))
        """The share of requests that change the state of the client or the node."""
        self._limit_change_rate = random.choice((0.0, 0.0, 0.0, 0.05))
        """The share of requests that change the size limits of existing small collections."""
        self._transaction_rate = random.choice((0.0, 0.03, 0.2))
        self._script_rate = random.choice((0.0, 0.03, 0.2))
        self._tags = random.choice((_TAGS[1:], _TAGS[1:2], _TAGS[1:2], _TAGS))
        self._key_count = random.choice((1, 2, 2, 5))
        self._kinds = random.choices(KEY_KINDS + "lzx", k=random.choice((1, 2, 3, 20)))
        self._common = [template for kind in self._kinds for template in templates.BY_KEY_KIND[kind]]
        self._blocking = [one for one in templates.BLOCKING if set(one) & set(self._kinds)] or templates.BLOCKING
        self._rare: list[Args] = []

    def generate_setup(self) -> list[Args]:
        """Return the requests that configure the node and load the Lua scripts."""
        random = self._random
        tables = [templates.LIMIT_CHANGES] * random.choice((0, 0, 3, 12)) + [templates.EVENT_CHANGES] * random.randrange(2)
        tables += [templates.ACCESS_RECORDING] * random.choice((0, 0, 0, 2))
        if "x" in self._kinds:  # Most stream commands need a consumer group.
            tables += [templates.GROUP_CREATIONS] * 2 * self._key_count * len(self._tags)
        if "j" in self._kinds:
            tables += [templates.DOCUMENT_CREATIONS] * 2 * self._key_count * len(self._tags)
        tables += [[template] for template in templates.SKETCH_CREATIONS if random.random() < 0.8]
        settings = [self._fill(table) for table in tables]
        scripts = lua_templates.LOAD_REQUESTS if self._script_rate else []
        return [*templates.FIRST_REQUESTS, templates.LIMITED_USER, *settings, *scripts]

    def generate_ordinary(self) -> list[Args]:
        """Return the next requests of an ordinary client. If state changes are rare, each is undone soon afterwards."""
        random, requests = self._random, []
        undoes_states = self._state_change_rate < _HIGH_STATE_CHANGE_RATE
        odd_for = 0
        for _ in range(random.choice((1, 1, 5, 40, 200))):
            if random.random() < self._limit_change_rate:
                requests.append(self._fill(templates.LIMIT_CHANGES))
            if random.random() < self._state_change_rate:
                requests.append(self._fill(random.choice(self._states)))
                odd_for = random.randrange(2, 12)
                continue
            is_transaction = random.random() < self._transaction_rate
            requests += self._generate_transaction() if is_transaction else [self._generate_request(self._pick_tag())]
            odd_for -= 1
            if not odd_for and undoes_states:
                requests += self._reset_requests()
        return requests + self._reset_requests() if odd_for > 0 and undoes_states else requests

    def generate_blocking(self) -> list[Args]:
        """Return the next requests of a worker: one that may block, and sometimes more that wait for it."""
        more = [self._generate_request(self._pick_tag()) for _ in range(self._random.choice((0, 0, 2)))]
        return [self._fill(self._blocking, self._pick_tag()), *more]

    def generate_subscribing(self) -> list[Args]:
        """Return the next requests of a subscriber."""
        return [self._fill(templates.SUBSCRIPTIONS) for _ in range(self._random.randint(1, 3))]

    def generate_tracking(self) -> list[Args]:
        """Return the next requests of a client with client-side caching."""
        random = self._random
        tracking = self._fill(templates.BROADCAST_TRACKING if self.may_broadcast else templates.TRACKING)
        valid, invalid = (b"no", b"yes") if b"OPTOUT" in tracking else (b"yes", b"no")
        caching = [b"CLIENT", b"CACHING", random.choice((valid, valid, invalid))]
        return [[b"HELLO", b"3"], tracking, *[caching] * random.randrange(3), *self.generate_ordinary()]

    def _generate_transaction(self) -> list[Args]:
        random, tag = self._random, self._pick_tag()
        watches = [self._fill(templates.WATCHES, tag) for _ in range(random.choice((0, 0, 1, 2)))]
        reads = [self._generate_request(tag) for _ in range(random.randrange(2) if watches else 0)]
        if watches and random.random() < 0.15:
            reads.append([b"UNWATCH"])
        queued = [self._generate_request(tag, may_block=True) for _ in range(random.choice((0, 1, 2, 3, 5, 40)))]
        return [*watches, *reads, [b"MULTI"], *queued, [b"EXEC" if random.random() < 0.93 else b"DISCARD"]]

    def _generate_request(self, tag: bytes | None, *, may_block: bool = False) -> Args:
        """Return a command or a script. Blocking commands are only for transactions and scripts, where they do not wait."""
        random = self._random
        if random.random() >= self._script_rate:
            return self._generate_command(tag, may_block)
        if random.random() < 0.25:
            return lua_templates.generate_decoder_request(random)
        keys = [self._random_key("k", tag) for _ in range(random.choice((0, 1, 1, 1, 3)))]
        calls = [self._generate_command(tag, True) for _ in range(random.choice((1, 1, 2, 6)))]
        return lua_templates.wrap_in_script(random, keys, calls)

    def _generate_command(self, tag: bytes | None, may_block: bool) -> Args:
        luck = self._random.random()
        if luck < 0.02 and not self.may_broadcast:
            return self._next_oracle_request()
        if luck < 0.04:
            return self._fill(templates.SINGLE_CANDIDATE, mutation_rate=0)
        if luck < 0.1 and may_block:
            return self._fill(self._blocking, tag)
        if luck > 0.95:
            return self._fill(templates.SKETCH_INFO if luck > 0.993 and not may_block else templates.SKETCHES)
        return self._fill(templates.GENERIC if luck < 0.25 else self._common, tag)

    def _reset_requests(self) -> list[Args]:
        """Return requests that put the client and the node back on the fast path."""
        again = [[b"EXEC"], [b"RESET"], [b"HELLO", self._random.choice((b"2", b"3"))]]
        return [*again, b"CONFIG SET cluster-slot-stats-enabled no maxmemory 0 min-replicas-to-write 0".split()]

    def _pick_tag(self) -> bytes | None:
        """Return the hash tag for all keys of a request or transaction, or None if each key has its own."""
        return self._random.choice(self._tags) if self._random.random() < 0.9 else None

    def _fill(self, table: list[Template], tag: bytes | None = None, mutation_rate: float = 0.03) -> Args:
        random, request = self._random, []
        for word in random.choice(table):
            if isinstance(word, bytes):
                request.append(word)
            elif len(word) == 1:
                request.append(self._random_key(word, tag))
            else:
                request += GENERATORS[word](random)
        return _mutate_request(random, request) if random.random() < mutation_rate else request

    def _random_key(self, kind: str, tag: bytes | None) -> bytes:
        """Return a key that usually has the type `kind`."""
        random = self._random
        if random.random() < 0.03:
            kind = random.choice(KEY_KINDS)
        elif kind == "k":
            kind = random.choice(self._kinds)
        return b"%c%d%b" % (ord(kind), random.randrange(self._key_count), random.choice(self._tags) if tag is None else tag)

    def _next_oracle_request(self) -> Args:
        """Return a request for any command, from the generator in `tests/system/oracle`."""
        if not self._rare:
            sequence = generate_sequence(self._random, 50, newer=self._random.choice(("valkey", "redis8")))
            drawn = [words for words in sequence if words[0] not in _EXCLUDED_COMMANDS]
            self._rare = [[one if isinstance(one, bytes) else str(one).encode() for one in words] for words in drawn]
        return self._rare.pop()


def _mutate_request(random: Random, request: Args) -> Args:
    """Return `request` with one argument repeated, removed or replaced, or with its name in another case."""
    kind = random.randrange(4)
    if kind == 0 or len(request) == 1:
        return [random.choice((bytes.lower, bytes.title))(request[0]), *request[1:]]
    if request[0].decode() in RANDOM_REPLY_COMMANDS:  # With another count, the reply would be random.
        return request
    if kind == 1:
        return [*request, random.choice(_BAD_ARGUMENTS)]
    at = random.randrange(1, len(request))
    return request[:at] + ([random.choice(_BAD_ARGUMENTS)] if kind == 2 else []) + request[at + 1 :]


# Encoding and chunking ------------------------------------------------------------------------------------------------

_IRREGULAR_INPUT = (
    b"\r\n", b"*0\r\n", b"*-1\r\n", b"PING\r\n", b"get s1\r\n", b"SET s1 'a b'\r\n", b"*1\r\n$4\r\nPINGxy",
    b"*1\rx$4\ryPING\r\n", b"*3\r\n$3\r\nSET\r\n$2\r\ns1\r\n$1\r\nvxy",
)  # fmt: skip
_PROTOCOL_ERRORS = (
    b"*x\r\n", b"*1\r\n:1\r\n", b"*1\r\n$-1\r\n", b"ECHO 'a\r\n", b"*99999999999\r\n", b"*1\r\n$99999999999\r\n",
    b"*2\r\n$3\r\nGET\r\n$x\r\n",
)  # fmt: skip


def _encode_with_noise(random: Random, request: Args) -> list[bytes]:
    """Encode a request. Occasionally put irregular input before it, or a protocol error that ends the
    connection after it.
    """
    data = resp.encode_request(request)
    luck = random.random()
    if luck < 0.002:
        return [random.choice(_IRREGULAR_INPUT), data]
    return [data, random.choice(_PROTOCOL_ERRORS)] if luck < 0.0022 else [data]


def _split_into_chunks(random: Random, requests: list[Args]) -> list[list[bytes]]:
    """Encode `requests` and split them into chunks at random positions.

    Each chunk is a list of requests or partial requests.
    """
    chunks: list[list[bytes]] = [[]]
    cut = random.choice((0.0, 0.0, 1 / len(requests), 0.1))
    for request in requests:
        if request[:2] == [
            b"CLIENT",
            b"PAUSE",
        ]:  # On the Python engine, the push that it may cause overtakes earlier replies.
            chunks.append([])
        for data in _encode_with_noise(random, request):
            if random.random() < cut:
                at = random.randrange(len(data))
                chunks[-1].append(data[:at])
                chunks.append([data[at:]])
            else:
                chunks[-1].append(data)
        # Other clients can run between two chunks. `ScriptPlayer.send` explains why a long pipeline must not wait.
        may_wait = len(requests) > 3 and (request[0].upper() in _BLOCKING_COMMANDS or b"BLOCK" in request)
        if may_wait or random.random() < (0.8 if request[0] == b"WATCH" else cut):
            chunks.append([])
    return chunks


def generate_script(seed: str) -> Script:
    """Return a random script in which several clients take turns."""
    random = Random(seed)
    clustered = random.random() < 0.3
    generator = RequestGenerator(random, clustered=clustered)
    roles: list[Callable[[], list[Args]]] = [generator.generate_ordinary] * random.randint(1, 4)
    if generator.may_broadcast:
        roles += [generator.generate_tracking] * random.randint(1, 2)
    elif random.random() < 0.7:
        others = [*[generator.generate_blocking] * 3, generator.generate_subscribing, generator.generate_tracking]
        roles += random.choices(others, k=random.randint(1, 4))
    left: list[list[list[bytes]]] = [[] for _ in roles]
    time_slice_factor = 0 if len(roles) == 1 and random.random() < 0.7 else 1 << 20
    steps: list[Step] = [("cluster" if clustered else "standalone", time_slice_factor, [])]
    # Client 1 receives redirected invalidations and nothing else: their position among other messages depends on the engine.
    steps.append(("send", -2, [b"SUBSCRIBE __redis__:invalidate\r\n"]))
    if random.random() < 0.5:
        steps.append(("replica", 0, []))
    else:  # With this setting, a replica's HyperLogLogs would have other bytes.
        steps.append(("send", -1, [b"CONFIG SET hll-sparse-max-bytes %d\r\n" % random.choice((0, 40, 300, 3000))]))
    steps.append(("send", -1, list(map(resp.encode_request, generator.generate_setup()))))
    if random.random() < 0.3:
        steps.append(("listener", random.randrange(2), []))
    handshake = list(map(resp.encode_request, templates.HANDSHAKE))
    steps += [("send", client, handshake) for client in range(len(roles)) if random.random() < 0.3]
    for _ in range(random.choice((10, 30, 100))):
        if random.random() < 0.1:
            steps.append(("advance", random.choice((1, 10, 100, 700, 3000)), []))
        if random.random() < 0.05:
            steps.append(("scan", 0, random.choice(_SCAN_OPTIONS).split()))
        client = random.randrange(len(roles))
        if random.random() < 0.03:
            steps.append(("disconnect", client, []))
            left[client] = []
        left[client] = left[client] or _split_into_chunks(random, roles[client]())
        steps.append(("send", client, left[client].pop(0)))
    return [*steps, ("advance", 100, []), ("scan", 0, []), ("end", 0, [])]
