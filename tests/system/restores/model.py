"""The data that a server should have, and the judge. They use only redis-py, and nothing of hashslot."""

import time
from copy import deepcopy
from dataclasses import dataclass, field

NEVER = -1
DAY_MS = 86_400_000


class Finding(AssertionError):
    """A run has broken one of the three rules."""


@dataclass
class Data:
    """`keys` has the type, value and expiry time by database and name, and `indexes` the number of documents."""

    keys: dict = field(default_factory=dict)
    libraries: dict = field(default_factory=dict)
    indexes: dict = field(default_factory=dict)

    def copy(self):
        return deepcopy(self)


def now_ms():
    return time.time_ns() // 1_000_000


class Application:
    """Writes random data to `servers`, and keeps its model."""

    def __init__(self, random, servers, databases=(0,)):
        self.random, self.servers, self.databases = random, servers, databases
        self._data, self._indexes = Data(), set()
        self.has_had_index = False

    @property
    def data(self):
        documents = sum(not db and key.startswith(b"doc:") for db, key in self._data.keys)
        return Data(deepcopy(self._data.keys), dict(self._data.libraries), dict.fromkeys(self._indexes, documents))

    def set(self, key, value, expire_ms=NEVER, database=0):
        self.servers.send(database, "SET", key, value, *(() if expire_ms == NEVER else ("PXAT", expire_ms)))
        self._data.keys[database, key] = "string", value, expire_ms

    def write(self, count):
        """Make `count` random changes of keys."""
        random, keys, send = self.random, self._data.keys, self.servers.send
        for _ in range(count):
            kind = random.choice(("string", "hash", "list", "set", "zset", "stream"))
            database, text = random.choice(self.databases), random.choice((b"", b"7", random.randbytes(12)))
            key = b"%b:%d:x" % (b"doc" if kind == "hash" else kind.encode(), random.randrange(12))
            _, value, expire_ms = keys.get((database, key), (kind, None, NEVER))
            roll = random.random()
            if roll < 0.12:
                send(database, "DEL", key)
                keys.pop((database, key), None)
            elif roll < 0.25 and value is not None:
                send(database, "PEXPIREAT", key, expire_ms := now_ms() + DAY_MS)
                keys[database, key] = kind, value, expire_ms
            else:
                request, value = _change(kind, value, text, random.randrange(5))
                send(database, request[0], key, *request[1:])
                keys[database, key] = kind, value, expire_ms

    def change_library(self):
        """Load, replace or delete a library. Each has a function of the same name as the others, so only one can exist."""
        name = self.random.choice((b"old", b"new"))
        for existing in list(self._data.libraries):
            self.servers.send_to_all("FUNCTION", "DELETE", existing)
            del self._data.libraries[existing]
        if self.random.random() < 0.6:
            self._data.libraries[name] = build_library(name, b"g", self.random.randrange(1000))
            self.servers.send_to_all("FUNCTION", "LOAD", self._data.libraries[name])

    def change_index(self):
        """Create or drop an index."""
        if self._indexes:
            self.servers.send_to_first("FT.DROPINDEX", self._indexes.pop())
        else:
            self.servers.send_to_first("FT.CREATE", "docs", "PREFIX", 1, "doc:", "SCHEMA", "f0", "TAG")
            self._indexes.add(b"docs")
            self.has_had_index = True

    def forget(self, is_gone, *, drops_indexes):
        """Note a flush of the keys for whose database and name `is_gone` returns True."""
        self._data.keys = {name: value for name, value in self._data.keys.items() if not is_gone(*name)}
        if drops_indexes:
            self._indexes.clear()


def build_library(name, function, result):
    return b"#!lua name=%b\nredis.register_function('%b', function() return %d end)" % (name, function, result)


def _change(kind, value, text, number):
    """Return a request without its key, and what it makes of `value`."""
    match kind:
        case "string":
            return ("APPEND", text + b"."), (value or b"") + text + b"."
        case "hash":
            return ("HSET", b"f%d" % number, text.hex()), (value or {}) | {b"f%d" % number: text.hex().encode()}
        case "list":
            return ("RPUSH", text), [*(value or []), text]
        case "set":
            return ("SADD", text), (value or set()) | {text}
        case "zset":
            return ("ZADD", number, text), (value or {}) | {text: float(number)}
    entry_id = b"%d-0" % (len(value or []) + 1)
    return ("XADD", entry_id, "f", text), [*(value or []), (entry_id, {b"f": text})]


_READERS = {
    "string": lambda client, key: client.get(key),
    "hash": lambda client, key: client.hgetall(key),
    "list": lambda client, key: client.lrange(key, 0, -1),
    "set": lambda client, key: set(client.smembers(key)),
    "zset": lambda client, key: dict(client.zrange(key, 0, -1, withscores=True)),
    "stream": lambda client, key: client.xrange(key),
}


def read_data(primaries):
    """Return what the servers `primaries` have. Libraries in which they differ count as missing."""
    data, libraries = Data(), []
    for server in primaries:
        for database in (int(name[2:]) for name in server.info("keyspace")):
            with server.connect(db=database, protocol=2) as client:
                for key in client.keys("*"):
                    if (kind := client.type(key).decode()) != "none":
                        data.keys[database, key] = kind, _READERS[kind](client, key), client.pexpiretime(key)
        with server.connect(protocol=2) as client:
            replies = client.function_list(withcode=True) if client.info("memory").get("number_of_libraries") else []
        libraries.append({reply[1]: reply[-1] for reply in replies})
    data.libraries = libraries[0] if all(each == libraries[0] for each in libraries) else {b"differing": b""}
    if primaries[0].kind == "hashslot":
        with primaries[0].connect(protocol=2) as client:
            client.response_callbacks.clear()
            for name in client.execute_command("FT._LIST"):
                data.indexes[name] = client.execute_command("FT.SEARCH", name, "*", "LIMIT", 0, 0)[0]
    return data


def find_differences(expected, actual, *, allows_more=False):
    """Return descriptions of how `actual` differs. A key that has expired by now counts as absent."""
    differences, moment_ms = [], now_ms()
    for part in ("keys", "libraries", "indexes"):
        wanted, found = (dict(getattr(data, part)) for data in (expected, actual))
        if part == "keys":
            wanted, found = ({k: v for k, v in side.items() if not 0 < v[2] <= moment_ms} for side in (wanted, found))
        for name in wanted if allows_more else wanted | found:
            if wanted.get(name) != found.get(name):
                differences.append(f"{part} {name}: {found.get(name)!r:.80} instead of {wanted.get(name)!r:.80}")
    return differences


def require_equal_on_success(status, expected, primaries):
    """The first rule: status 0 means that the target equals the model."""
    if status == 0 and (differences := find_differences(expected, read_data(primaries))):
        raise Finding(f"status 0, but the target has {len(differences)} differences: {differences[:3]}")


def require_unharmed(description, expected, primaries, *, allows_more=False):
    """The second rule: the source, and data that others wrote, are never harmed."""
    if differences := find_differences(expected, read_data(primaries), allows_more=allows_more):
        raise Finding(f"{description} is harmed, with {len(differences)} differences: {differences[:3]}")


def require_success(status, faults):
    """The third rule: with no fault, the command succeeds."""
    if status != 0 and not faults:
        raise Finding(f"status {status} without a fault")
