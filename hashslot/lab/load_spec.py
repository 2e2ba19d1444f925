"""The one line of text that describes the lab's load. No I/O.

zipf:1.1                            Zipf-distributed keys with this exponent; 0 is uniform
zipf:1.1,keys=100000,rate=2000      with this many keys and requests per second
uniform,rate=max,depth=16           as much as the cluster takes, in pipelines of 16 requests
zipf:1.4,split=8                    the hottest key is split into eight keys
zipf:1.1,hot=0.7,hotslot=4000       70 % of the requests go to a few keys in the slots from 4000 on
zipf:0.9,reads=1,fill=yes           a cache: only reads, and a SET after each miss
keys=keys.txt,rate=2000             the keys of a file, each as often as it is requested there
file=shop.log,speed=10,rdb=dump.rdb a MONITOR log at ten times its pace, after the keys of an RDB file
none                                no load
"""

import re
from collections.abc import Sequence

from msgspec import Struct

from hashslot.formats.units import has_time_unit, parse_duration
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.base.hidden_passwords import mask_url
from hashslot.node.text.numbers import parse_memory

MAX_RATE = "max"
"""The rate of a load that is not paced."""
_LIMITS = {
    "keys": 10_000_000,
    "size": 1 << 20,
    "rate": 100_000,
    "split": 1000,
    "fanout": 1000,
    "connections": 1000,
    "depth": 10_000,
    "hotslot": SLOT_COUNT - 1,
    "local_cache": 3_600_000,
}
"""The maximum of each integer parameter of a generated load."""
_GENERATED_PARAMETERS = (
    "skew", "keys", "tags", "size", "reads", "rate", "split", "hot", "hotslot", "fill", "local_cache", "fanout",
    "connections", "depth",
)  # fmt: skip
_COMMON_PARAMETERS = ("replica_reads",)
_KEY_SHAPE_PARAMETERS = ("skew", "tags", "split")
"""These shape the generated keys, and so do not apply to those of a file."""
_REPLAY_PARAMETERS = ("file", "speed", "rdb", "tag", "repeat")
_MIN_SPEED, _MAX_SPEED = 0.01, 10_000
_KEYWORDS = {"none": ("rate", "0"), "uniform": ("skew", "0"), "zipf": ("skew", "1.1")}


class InvalidLoadError(ValueError):
    """The load description is invalid. The message says why and shows the expected form."""


class ReplaySpec(Struct, frozen=True):
    """A log to replay.

    Attributes:
        file: The path of a MONITOR log, an AOF or a key list.
        speed: A multiple of the log's own pace.
        rdb: The path of an RDB file whose keys are restored first, or "".
        tags: Rules that give keys hash tags, as for `hashslot plan --tag`.
        repeat: Whether to start again at the end of the log.
    """

    file: str
    speed: float = 1.0
    rdb: str = ""
    tags: tuple[str, ...] = ()
    repeat: bool = True

    def __str__(self) -> str:
        """Return the replay in `--load` syntax."""
        options = []
        if self.speed != 1:
            options.append(f"speed={self.speed:g}")
        if self.rdb:
            options.append(f"rdb={self.rdb}")
        options += [f"tag={rule}" for rule in self.tags]
        if not self.repeat:
            options.append("repeat=no")
        return ",".join(map(escape_commas, [f"file={self.file}", *options]))


class LoadSpec(Struct, frozen=True):
    """The parameters of a load.

    Attributes:
        skew: The Zipf exponent of key popularity.
        keys: The number of distinct keys.
        tags: The fraction of keys that use one of ten hash tags.
        size: The value size in bytes.
        reads: The fraction of requests that are reads.
        rate: Requests per second.
        split: The number of keys that the hottest key is split into.
        hot: The fraction of requests that go to a hot spot: 24 more keys in 2,048 consecutive slots.
        hotslot: The first slot of the hot spot. One that would pass the last slot begins earlier.
        fill: Whether a read that misses is followed by a write of its key, as in an application with a cache.
        local_cache: For how many milliseconds the client answers reads of a key from its own copy.
        fanout: The number of requests that the application sends at once, and waits for together.
        connections: The most connections to each node. Each has one pipeline in flight.
        depth: The most requests in a pipeline. With 0, that is all that are due, or 16 if the load is not paced.
        is_paced: If false, `rate` does not apply, and the load is as much as the cluster takes.
        replica_reads: The fraction of the reads that go to a replica.
        key_source: If not "", the keys and their popularity come from this source, as in `hashslot simulate`.
        replay: If set, this log is sent instead of generated requests.
    """

    skew: float = 1.1
    keys: int = 10_000
    tags: float = 0.0
    size: int = 100
    reads: float = 0.8
    rate: int = 500
    split: int = 1
    hot: float = 0.0
    hotslot: int = 0
    fill: bool = False
    local_cache: int = 0
    fanout: int = 1
    replica_reads: float = 0.0
    key_source: str = ""
    replay: ReplaySpec | None = None
    connections: int = 32
    depth: int = 0
    is_paced: bool = True

    @property
    def sources(self) -> frozenset[str]:
        """The names of the files and other sources that the load reads."""
        return frozenset([self.key_source, *((self.replay.file, self.replay.rdb) if self.replay else ())]) - {""}

    def __str__(self) -> str:
        """Return the load in `--load` syntax, such as "zipf:1.1,rate=2000", or "none" if the rate is 0."""
        if not self.rate:
            return "none"
        defaults = LoadSpec()
        overrides = [
            ",fill=yes" if name == "fill" else f",{name.replace('_', '-')}={getattr(self, name):.10g}"
            for name in (*_GENERATED_PARAMETERS[1:], *_COMMON_PARAMETERS)
            if getattr(self, name) != getattr(defaults, name)
        ]
        if not self.is_paced:
            overrides.append(f",rate={MAX_RATE}")
        if self.replay is not None:
            return str(self.replay) + "".join(overrides)
        return (f"keys={escape_commas(self.key_source)}" if self.key_source else f"zipf:{self.skew:g}") + "".join(overrides)


def escape_commas(value: str) -> str:
    """Return `value` with a backslash before each comma, which would otherwise end a parameter of a load."""
    return value.replace(",", "\\,")


def parse_load(text: str) -> LoadSpec:
    """Parse a load description such as "zipf:1.1,keys=10000,rate=500" or "file=shop.log,speed=10".

    Raises: InvalidLoadError if a parameter is unknown, malformed or out of range, or does not fit the others.
    """
    pairs = [_split_parameter(token.strip().replace("\\,", ",")) for token in re.split(r"(?<!\\),", text) if token.strip()]
    given = dict(pairs)
    if "file" in given:
        fixed = [(name, value) for name, value in pairs if (name, value.lower()) != ("rate", MAX_RATE)]
        _refuse_parameters(fixed, _GENERATED_PARAMETERS, "does not apply to file=. Set the pace with speed=10")
        replica_reads = _parse_in_range("replica_reads", given.get("replica_reads", "0"), 0, 1)
        return LoadSpec(replay=_parse_replay(pairs), replica_reads=replica_reads, is_paced=fixed == pairs)
    _refuse_parameters(pairs, _REPLAY_PARAMETERS, "applies only to the replay of a log. Example: file=shop.log,speed=10")
    key_source = given.pop("keys") if _parse_number(given.get("keys", "1")) is None else ""
    if mask_url(key_source) != key_source:  # The load's text is shown on the page, and recorded.
        raise InvalidLoadError("Invalid --load: give keys=HOST:PORT, and the password in HASHSLOT_AUTH.")
    if key_source:
        _refuse_parameters(pairs, _KEY_SHAPE_PARAMETERS, f"does not apply to the keys of {key_source}. Leave it out")
    is_paced = given.get("rate", "").lower() != MAX_RATE
    if not is_paced:
        del given["rate"]
    fill, values = _parse_yes_or_no("fill", given.pop("fill", "no")), {}
    for name, value in given.items():
        limit = _LIMITS.get(name, 5 if name == "skew" else 1)
        number = _parse_in_range(name, value, int(name in ("keys", "split", "fanout", "connections")), limit)
        values[name] = int(number) if name in _LIMITS else number
    if not is_paced and values.get("fanout", 1) > 1:
        raise InvalidLoadError("Invalid --load: fanout needs a fixed rate, such as rate=2000.")
    return LoadSpec(**values, fill=fill, key_source=key_source, is_paced=is_paced)  # type: ignore[arg-type]


def _split_parameter(token: str) -> tuple[str, str]:
    """Return the lower-case name and the value of `token`, which is NAME=VALUE, NAME:VALUE or a keyword such as "none".

    Raises: InvalidLoadError if it has no value, or an unknown name.
    """
    if token.lower() in _KEYWORDS:
        return _KEYWORDS[token.lower()]
    match = re.fullmatch(r"([^=:]*)[=:]\s*(.+)", token)
    if match is None:
        raise InvalidLoadError(f"Invalid --load {token!r}. Examples: zipf:1.1,keys=10000,rate=500 or file=shop.log")
    name = match[1].strip().lower().replace("zipf", "skew").replace("-", "_")
    if name not in (known := (*_GENERATED_PARAMETERS, *_COMMON_PARAMETERS, *_REPLAY_PARAMETERS)):
        raise InvalidLoadError(f"Unknown --load parameter {name!r}. Valid parameters: {', '.join(known).replace('_', '-')}")
    return name, match[2]


def _refuse_parameters(pairs: Sequence[tuple[str, str]], names: Sequence[str], reason: str) -> None:
    """Raise InvalidLoadError with `reason` if one of the (name, value) `pairs` has one of `names`."""
    for name, _ in pairs:
        if name in names:
            raise InvalidLoadError(f"Invalid --load: {name} {reason}.")


def _parse_replay(pairs: Sequence[tuple[str, str]]) -> ReplaySpec:
    """Return the replay that the (name, value) `pairs` describe.

    Raises: InvalidLoadError if a value is invalid.
    """
    given = dict(pairs)
    repeat = _parse_yes_or_no("repeat", given.get("repeat", "yes"))
    speed = _parse_in_range("speed", given.get("speed", "1"), _MIN_SPEED, _MAX_SPEED)
    tags = tuple(value for name, value in pairs if name == "tag")
    return ReplaySpec(given["file"], speed, given.get("rdb", ""), tags, repeat)


def _parse_yes_or_no(name: str, text: str) -> bool:
    """Parse `text`, the "yes" or "no" given for the parameter `name`. Raises: InvalidLoadError for any other value."""
    if text.lower() not in ("yes", "no"):
        raise InvalidLoadError(f"Invalid --load: {name} must be yes or no")
    return text.lower() == "yes"


def _parse_number(text: str) -> float | None:
    """Return `text` as a number, or None if it is not one."""
    try:
        return float(text)
    except ValueError:
        return None


def _parse_in_range(name: str, text: str, minimum: float, maximum: float) -> float:
    """Return the value `text` of the parameter `name` as a number.

    Raises: InvalidLoadError unless it is one from `minimum` to `maximum`.
    """
    number = (name == "size" and parse_memory(text)) or _parse_number(text)
    if name == "local_cache" and has_time_unit(text):
        number = parse_duration(text, "ms")
    if number is None:
        token = f"zipf:{text}" if name == "skew" else f"{name}={text}"
        raise InvalidLoadError(f"Invalid --load {token!r}. Example: zipf:1.1,keys=10000,rate=500")
    if not minimum <= number <= maximum:
        raise InvalidLoadError(f"Invalid --load: {name.replace('_', '-')} must be between {minimum} and {maximum:,}")
    return number
