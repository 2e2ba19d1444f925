"""The requests of the generated clients, and how their replies are compared.

The templates of the comparison of the two engines are reused, without those whose replies depend on a node's history.
"""

from dataclasses import dataclass
from random import Random
from typing import Any

from tests.support.engines import request_templates
from tests.support.engines.request_templates import GENERATORS, Args, Template, parse_templates

_MORE_TEMPLATES = {
    "h": "HEXPIRE {h} {ttl} {fields}|HPEXPIRE {h} {ttl_ms} {fields}|HPERSIST {h} {fields}",
    "l": """LMOVEM {l} {l} {end} {end}|LMOVEM {l} {l} {end} {end} COUNT {count} OBO
        LMOVEM {l} {l} {end} {end} EXACTLY {count} BULK""",
    "t": "SUNIONCARD 2 {t} {t} APPROX LIMIT {count}|SDIFFCARD 2 {t} {t}",
    "p": "PFDEBUG TODENSE {p}",
    "x": """XCFGSET {x} IDMP-DURATION 3600|XIDMPRECORD {x} p {member} {id}|XADD {x} IDMP p {member} * a 1
        XREAD MAXCOUNT {count} STREAMS {x} {x} 0 0|XREADGROUP GROUP {group} c MAXSIZE 60 STREAMS {x} >""",
    "j": """JSON.MSET {j} $ {json} {j} $ {json}|JSON.MERGE {j} $ {json}|JSON.FORGET {j} $.k1|JSON.CLEAR {j} $.k0
        JSON.SET {j} $ [1,[2,3.5],true,"a"]|JSON.ARRINSERT {j} $ 0 {small}|JSON.ARRPOP {j}|JSON.ARRTRIM {j} $ 0 {small}
        JSON.NUMINCRBY {j} $..* 0.1|JSON.NUMMULTBY {j} $[0] 3|JSON.NUMPOWBY {j} $[0] 2|JSON.TOGGLE {j} $..*
        JSON.STRAPPEND {j} $..* "b" """,
    "a": """ARSET {a} {offset} {text} {text}|ARMSET {a} {small} {text} {offset} {int}|ARDEL {a} {small}|ARINSERT {a} {text}
        ARDELRANGE {a} {small} {offset}|ARRING {a} 5 {text} {int}|ARSEEK {a} {small}|ARGET {a} {small}|ARNEXT {a}""",
    "b": """BF.RESERVE {b} 0.01 4|BF.ADD {b} {member}|BF.MADD {b} {members}|BF.INSERT {b} CAPACITY 8 ITEMS {member}
        BF.EXISTS {b} {member}|BF.INFO {b}|BF.MEXISTS {b} {members}|BF.CARD {b}""",
    "c": """CF.RESERVE {c} 8|CF.ADD {c} {member}|CF.ADDNX {c} {member}|CF.INSERT {c} ITEMS {members}|CF.DEL {c} {member}
        CF.INSERTNX {c} ITEMS {member}|CF.COUNT {c} {member}|CF.EXISTS {c} {member}|CF.MEXISTS {c} {members}|CF.INFO {c}""",
    "m": """CMS.INITBYDIM {m} 20 3|CMS.INITBYPROB {m} 0.1 0.2|CMS.INCRBY {m} {member} {small}|CMS.MERGE {m} 2 {m} {m}
        CMS.QUERY {m} {member}|CMS.INFO {m}""",
    "o": """TOPK.RESERVE {o} 3 8 3 1|TOPK.ADD {o} {member} {member}|TOPK.INCRBY {o} {member} 3|TOPK.LIST {o} WITHCOUNT
        TOPK.QUERY {o} {members}|TOPK.COUNT {o} {members}|TOPK.INFO {o}""",
    "d": """TDIGEST.CREATE {d}|TDIGEST.RESET {d}|TDIGEST.ADD {d} {numbers}|TDIGEST.MERGE {d} 1 {d}|TDIGEST.MAX {d}
        TDIGEST.ADD {d} {small}|TDIGEST.MIN {d}|TDIGEST.QUANTILE {d} 0 1|TDIGEST.BYRANK {d} 0|TDIGEST.CDF {d} inf""",
    "v": """VADD {v} VALUES 2 {small} {rank} {member}|VADD {v} VALUES 2 {small} 1 {member} SETATTR [1]|VREM {v} {member}
        VSETATTR {v} {member} [2]|VCARD {v}|VEMB {v} {member}""",
    "u": "FT.SUGADD {u} {member} {small}|FT.SUGADD {u} {member} 1 INCR|FT.SUGDEL {u} {member}|FT.SUGGET {u} {member} FUZZY",
    "w": """TS.CREATE {w} CHUNK_SIZE 48 DUPLICATE_POLICY SUM|TS.ALTER {w} RETENTION {offset} LABELS a {letter}
        TS.ADD {w} {offset} {score} CHUNK_SIZE 48 ENCODING UNCOMPRESSED|TS.ADD {w} {offset} {small} ON_DUPLICATE LAST
        TS.MADD {w} {offset} 1 {w} {offset} {small}
        TS.INCRBY {w} {small} TIMESTAMP {offset}|TS.DECRBY {w} 0.5 TIMESTAMP {offset}|TS.DEL {w} {small} {offset}
        TS.CREATERULE {w} {w} AGGREGATION avg 5|TS.CREATERULE {w} {w} AGGREGATION twa 7 2|TS.DELETERULE {w} {w}
        TS.GET {w} LATEST|TS.RANGE {w} - + LATEST|TS.REVRANGE {w} - + AGGREGATION max 4""",
    "e": """ZADD {e} 0 {member} 0 {member}|ZREMRANGEBYLEX {e} {lex} {lex}|ZRANGEBYLEX {e} {lex} {lex} {window}
        ZLEXCOUNT {e} {lex} {lex}""",
}
"""Keys: array, Bloom and cuckoo filter, count-min sketch, top-k, t-digest, vector set, suggestions, lexical sorted set."""
_HISTORY_DEPENDENT = {b"OBJECT", b"DUMP", b"HSCAN", b"SSCAN", b"~", b"ANY", b"-0", b"WEIGHTS"}
"""Reloading data may change encodings, the order of scans, approximate trimming, and the sign of a score of zero."""


def _is_comparable(template: Template) -> bool:
    """Return whether `template` has keys, and its effect is the same on every server.

    Lexicographic ranges need equal scores.
    """
    has_keys = any(isinstance(word, str) and len(word) == 1 for word in template)
    return has_keys and not {"lex", "z"} <= {*template}


_BASE = {**request_templates.BY_KEY_KIND, "k": request_templates.GENERIC}
TEMPLATES = {
    kind: [*filter(_is_comparable, _BASE.get(kind, [])), *parse_templates(_MORE_TEMPLATES.get(kind, ""))]
    for kind in {**_BASE, **_MORE_TEMPLATES}
}
KINDS = "".join(kind for kind in TEMPLATES if kind != "k")
_KIND_WEIGHTS = [len(templates) + 6 for templates in TEMPLATES.values()]

_RUN_COMMANDS = """
local replies, at = {}, 1
while at <= #args do
    local last = at + args[at]
    replies[#replies + 1] = redis.pcall(unpack(args, at + 1, last))
    at = last + 1
end
return replies
"""
SCRIPT = "local args = ARGV" + _RUN_COMMANDS


def build_library(version: int) -> str:
    """Return a library whose function `run` does what `SCRIPT` does, and whose function `version` returns `version`."""
    return (
        f"#!lua name=generated\nredis.register_function('run', function(keys, args) {_RUN_COMMANDS} end)\n"
        f"redis.register_function('version', function() return {version} end)"
    )


@dataclass
class Unit:
    """Requests that a cluster executes or refuses as a whole. Only the last reply carries a result."""

    requests: list[Args]
    keys: list[bytes]
    commands: list[Args] | None = None
    """The commands inside a transaction or script."""

    def normalize(self, reply: Any) -> str:
        """Return the last reply as text, without what may differ between servers that hold the same data."""
        if self.commands is None:
            return repr(_normalize(self.requests[-1][0], reply))
        if isinstance(reply, list) and len(reply) == len(self.commands):
            return repr([_normalize(command[0], part) for command, part in zip(self.commands, reply, strict=True)])
        return repr(reply)

    def __str__(self) -> str:
        shown = [b" ".join(arg[:40] for arg in command[:14]) for command in self.commands or self.requests]
        return f"{self.requests[0][0].decode()} {shown}" if self.commands else str(shown)


def build_single(*args: bytes | str | int, keys: list[bytes] | None = None) -> Unit:
    """Return the unit of one command, whose first argument is its key unless `keys` are given."""
    request = [arg if isinstance(arg, bytes) else str(arg).encode() for arg in args]
    return Unit([request], keys or request[1:2])


def build_transaction(commands: list[Args], keys: list[bytes]) -> Unit:
    return Unit([[b"MULTI"], *commands, [b"EXEC"]], keys, commands)


def list_keys(tag: bytes) -> list[bytes]:
    """Return all keys that the generated commands with the hash tag `tag` can use."""
    return [b"{%s}%s%d" % (tag, kind.encode(), number) for kind in KINDS for number in range(2)]


def generate_command(random: Random, tag: bytes) -> tuple[Args, list[bytes]]:
    """Return a command on keys with the hash tag `tag`, and those keys."""
    while True:
        (templates,) = random.choices(list(TEMPLATES.values()), _KIND_WEIGHTS)
        args: Args = []
        keys: list[bytes] = []
        for word in random.choice(templates):
            if isinstance(word, bytes):
                args.append(word)
            elif len(word) > 1:
                args += GENERATORS[word](random)
            else:
                kind = random.choice(KINDS.replace("e", "")) if word == "k" else word
                keys.append(b"{%s}%s%d" % (tag, kind.encode(), random.random() < 0.3))
                args.append(keys[-1])
        if _HISTORY_DEPENDENT.isdisjoint(args):
            return args, keys


def generate_unit(random: Random, tag: bytes) -> Unit:
    """Return a command, a transaction, a script or a function call."""
    form = random.choice((*["command"] * 7, "transaction", "watched transaction", "script", "function"))
    if form == "command":
        command, keys = generate_command(random, tag)
        return Unit([command], keys)
    generated = [generate_command(random, tag) for _ in range(random.randint(1, 3))]
    commands = [command for command, _ in generated]
    keys = sorted({key for _, own in generated for key in own})
    if form.endswith("transaction"):
        unit = build_transaction(commands, keys)
        if form.startswith("watched"):
            unit.requests.insert(0, [b"WATCH", keys[0]])
        return unit
    call = [b"EVAL", SCRIPT.encode()] if form == "script" else [b"FCALL", b"run"]
    args = [arg for command in commands for arg in (b"%d" % len(command), *command)]
    return Unit([[*call, b"%d" % len(keys), *keys, *args]], keys, commands)


_MEMBERS = [b"m%d" % number for number in range(12)]


class _Inspection(Unit):
    def normalize(self, reply: Any) -> str:
        if not isinstance(reply, list):
            return repr(reply)
        if reply[1] == b"none":  # DEBUG DIGEST-VALUE also shows a key that has expired and has yet to be deleted.
            return "no key"
        # Saving a t-digest merges its buffered values, so its centroids depend on when it was saved.
        return super().normalize([None, *reply[1:]] if reply[1] == b"TDIS-TYPE" else reply)


def build_inspection(key: bytes) -> Unit:
    """Return a transaction whose reply shows all that is stored under `key`. It needs the user "admin"."""
    commands = [
        [b"DEBUG", b"DIGEST-VALUE", key],
        [b"TYPE", key],
        [b"PEXPIRETIME", key],
        [b"HPEXPIRETIME", key, b"FIELDS", b"%d" % len(_MEMBERS), *_MEMBERS],
        [b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0"],
        [b"TDIGEST.RANK", key, b"inf"],
        [b"TDIGEST.MAX", key],
    ]
    return _Inspection([[b"MULTI"], *commands, [b"EXEC"]], [key], commands)


_UNORDERED = {b"SMEMBERS", b"SINTER", b"SUNION", b"SDIFF", b"SPOP", b"HKEYS", b"HVALS"}
LOCAL_STREAM_FIELDS = {
    b"radix-tree-keys", b"radix-tree-nodes", b"seen-time", b"active-time", b"idle", b"inactive", b"iids-duplicates",
}  # fmt: skip
"""What each node keeps for itself, as in Redis."""


def _normalize(name: bytes, reply: Any) -> Any:
    if name == b"XINFO":
        return _drop_local_fields(reply)
    if name == b"HGETALL" and isinstance(reply, list | dict):
        return sorted(reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True))
    return sorted(reply) if name in _UNORDERED and isinstance(reply, list) else reply


def _drop_local_fields(reply: Any) -> Any:
    """Return a reply of XINFO without the values of `LOCAL_STREAM_FIELDS`, and with maps as flat lists."""
    if isinstance(reply, dict):
        reply = [part for pair in reply.items() for part in pair]
    if not isinstance(reply, list):
        return reply
    return [
        None if isinstance(before, bytes) and before in LOCAL_STREAM_FIELDS else _drop_local_fields(item)
        for before, item in zip([None, *reply], reply, strict=False)
    ]
