"""The clients whose queries cover all shards. Each alone writes what it queries, so every reply must equal the oracle's."""

from random import Random
from typing import Any

from tests.support.simulated.actors import Finding
from tests.system.generated.clients import Client
from tests.system.generated.connection import PATIENCE_S, ConnectionLost, ErrorReply, Request
from tests.system.generated.requests import build_single
from tests.system.generated.router import Router, check_lost_connection

_WORDS = ("red", "green", "blue", "apple", "apples", "pear", "running", "runs")
_SCHEMA = "SCHEMA text TEXT color TAG price NUMERIC SORTABLE"
_QUERIES = (
    "FT.SEARCH * LIMIT 0 100", "FT.SEARCH * NOCONTENT LIMIT 3 5", "FT.SEARCH apple|run WITHSCORES LIMIT 0 100",
    "FT.SEARCH @color:{red|blue} SORTBY price DESC LIMIT 0 7", "FT.SEARCH -pear RETURN 1 price SORTBY price", "FT._LIST",
    "FT.AGGREGATE * GROUPBY 1 @color REDUCE COUNT 0 AS n REDUCE AVG 1 @price AS mean SORTBY 2 @color ASC",
    "FT.AGGREGATE apple LOAD 2 @__key @price SORTBY 4 @price DESC @__key ASC MAX 9",
)  # fmt: skip
_CURSOR_QUERY = (
    "FT.AGGREGATE",
    "index",
    "*",
    "LOAD",
    1,
    "@__key",
    "SORTBY",
    1,
    "@__key",
    "MAX",
    99,
    "WITHCURSOR",
    "COUNT",
    5,
)
CATALOG_CHANGES = (
    "FT.DROPINDEX index", "FT.DROPINDEX index DD", "FT.DROP index", "FT._DROPIFX index KEEPDOCS", "FT._DROPINDEXIFX index",
    "FT.CREATE index SCHEMA a TAG", "FT._CREATEIFNX index SCHEMA a TAG",
    "FT.ALTER index SCHEMA ADD color AS {name} TAG",
    "FT._ALTERIFNX index SCHEMA ADD {name} TEXT", "FT.SYNUPDATE index {name} apple green", "FT.ALIASADD alias index",
    "FT._ALIASADDIFNX alias index", "FT.ALIASUPDATE alias index", "FT.ALIASDEL alias", "FT._ALIASDELIFX alias",
)  # fmt: skip
"""Each is sent while the index exists."""
_SERIES_QUERIES = (
    "TS.MRANGE - + FILTER kind=generated", "TS.MGET WITHLABELS FILTER kind=generated", "TS.QUERYINDEX color=red",
    "TS.MREVRANGE - + AGGREGATION sum 10 FILTER kind=generated GROUPBY color REDUCE max",
)  # fmt: skip
_UNAVAILABLE = ("CLUSTERDOWN", "LOADING", "MASTERDOWN", "Timeout", "TRYAGAIN", "UNBLOCKED", "UNCOMMITTED")


class _Searcher:
    """Sends commands without keys to any node, including replicas and primaries without slots."""

    def __init__(self, client: Client) -> None:
        self._client, self._world, self._router = client, client.world, Router(client.world, client.random)
        more_tags = [b"%x" % client.random.getrandbits(24) for _ in range(4)]
        client.tags += more_tags
        client.world.tags += more_tags

    def close(self) -> None:
        self._router.close()

    def send(self, request: Request) -> tuple[Any, bool]:
        """Repeat `request` while the cluster is disrupted. Return the reply, and whether an earlier attempt may have run."""
        world, deadline_s, is_repeated = self._world, self._world.now_s + PATIENCE_S, False
        while world.now_s < deadline_s:
            if (connection := self._router.connect_to_owner(0)) is not None:
                began_s, was_down, host = world.now_s, world.may_be_down, self._router.last_host
                try:
                    (reply,) = connection.call_many([request])
                except ConnectionLost as error:
                    check_lost_connection(host, began_s, error)
                else:
                    if not isinstance(reply, ErrorReply) or reply.code not in _UNAVAILABLE:
                        return reply, is_repeated
                    is_excused = was_down or world.may_be_down or any(each.was_absent(began_s) for each in world.hosts)
                    is_excused |= "in-sync replicas have not" in str(reply)  # As for any read from a disconnected replica.
                    is_excused |= reply.code == "Timeout" and self._is_slowed_by_migration(began_s)
                    if reply.code != "LOADING" and not is_excused:
                        raise Finding(reply.code, f"{host.name} answered {request} with {reply}")
                is_repeated = True
            world.actors.sleep(0.1)
        raise Finding("no service", f"{request} was refused for {PATIENCE_S:g} s")

    def _is_slowed_by_migration(self, since_s: float) -> bool:
        """Return whether the extra round trips for a slot that migrates key by key can add up to `search-timeout`."""
        return min(self._world.slowest_links_until_s, max(self._world.key_migrated_s.values(), default=0)) > since_s

    def compare(self, *request: bytes | str | int, is_change: bool = False) -> Any:
        """Require the oracle's reply to `request`, and return it. A change that was repeated may find itself done."""
        actual, is_repeated = self.send(request)
        (expected,) = self._client.oracle.call_many([request])
        self._world.counts["changes of indexes" if is_change else "queries of all shards"] += 1
        if request[0] == "FT.SEARCH" and "RETURN" not in request:
            actual, expected = _disregard_field_order(actual), _disregard_field_order(expected)
        if _normalize(actual) != _normalize(expected) and not (is_change and is_repeated):
            raise Finding("different result", f"{request}\n{self._router.last_host.name}: {actual}\noracle: {expected}")
        return expected

    def is_indexing(self) -> bool:
        """Return whether the cluster or the oracle is building the index. If not, both must count the same documents."""
        replies = self.send(("FT.INFO", "index"))[0], self._client.oracle.call("FT.INFO", "index")
        if not isinstance(replies[0], list | dict):
            raise Finding("different result", f"FT.INFO\n{self._router.last_host.name}: {replies[0]}")
        actual, expected = map(_read_info, replies)
        if actual["num_docs"] != expected["num_docs"] and not (actual["indexing"] or expected["indexing"]):
            raise Finding("different result", f"FT.INFO\n{self._router.last_host.name}: {actual}\noracle: {expected}")
        self._world.counts["reports of unfinished indexes"] += actual["indexing"]
        return bool(actual["indexing"] or expected["indexing"])

    def compare_cursor(self) -> None:
        """Read a cursor from any nodes, and require the oracle's pages. It may be lost only if a node was absent."""
        world, oracle, began_s = self._world, self._client.oracle, self._world.now_s
        (actual, _), (expected,) = self.send(_CURSOR_QUERY), oracle.call_many([_CURSOR_QUERY])
        while isinstance(expected, list):
            if not isinstance(actual, list) or _normalize(actual[0]) != _normalize(expected[0]):
                raise Finding("different page", f"{self._router.last_host.name}: {actual}\noracle: {expected}")
            if not expected[1]:
                return
            world.counts["pages of cursors"] += 1
            actual, is_repeated = self.send(("FT.CURSOR", "READ", "index", actual[1]))
            if is_repeated or any(host.was_absent(began_s) for host in world.hosts):
                oracle.call("FT.CURSOR", "DEL", "index", expected[1])
                return
            expected = oracle.call("FT.CURSOR", "READ", "index", expected[1])


def _read_info(reply: Any) -> dict[str, Any]:
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
    return {name.decode() if isinstance(name, bytes) else str(name): value for name, value in pairs}


def _disregard_field_order(reply: Any) -> Any:
    """Return a RESP2 reply to FT.SEARCH with each document's fields sorted. Their order depends on the hash's encoding."""
    if not isinstance(reply, list):
        return reply
    return [sorted(map(list, zip(each[::2], each[1::2], strict=True))) if isinstance(each, list) else each for each in reply]


def _normalize(reply: Any) -> Any:
    """Return `reply` with its errors as text, and with scores rounded, because they are sums in another order."""
    if isinstance(reply, dict):
        return {key: _normalize(value) for key, value in reply.items()}
    if isinstance(reply, list):
        return list(map(_normalize, reply))
    try:
        return f"{float(reply):.9g}"
    except TypeError, ValueError:
        return str(reply)


def search_documents(client: Client) -> None:
    """Change hashes in several slots and query them, and sometimes change or drop their index."""
    random, searcher = client.random, _Searcher(client)
    prefixes = [b"{%s}doc" % tag for tag in client.tags]
    client.oracle.call("CONFIG", "SET", "search-ties-by-key", "yes")
    for _ in client.world.take_turns(0.05):
        if not client.oracle.call("FT._LIST"):
            searcher.compare("FT.SEARCH", "index", "*")
            searcher.compare("FT.CREATE", "index", "PREFIX", len(prefixes), *prefixes, *_SCHEMA.split(), is_change=True)
        for _ in range(random.randrange(4)):
            client.execute(build_single(*_choose_write(random, random.choice(prefixes) + b"%d" % random.randrange(8))))
        if random.random() < 0.1:
            _change_index(client, searcher, prefixes)
        if random.random() < 0.1:
            searcher.compare_cursor()
        name, *options = random.choice(_QUERIES).split()
        searcher.compare(name, *[random.choice(("index", "index", "index", "alias"))] * bool(options), *options)
    searcher.close()


def _change_index(client: Client, searcher: _Searcher, prefixes: list[bytes]) -> None:
    """Change the definitions. While that builds an index, write, and send the queries that must be exact meanwhile."""
    random = client.random
    change, name = random.choice(CATALOG_CHANGES), f"n{random.getrandbits(20)}"
    searcher.compare(*change.format(name=name).split(), is_change=True)
    if change.startswith("FT.ALTER"):
        searcher.compare("FT.SEARCH", "index", f"@{name}:{{red}}", "NOCONTENT", "SORTBY", "price")
    while "{name}" in change and searcher.is_indexing():
        client.execute(build_single(*_choose_write(random, random.choice(prefixes) + b"%d" % random.randrange(8))))
        command, *options = random.choice([each for each in _QUERIES if " " in each and "apple" not in each]).split()
        searcher.compare(command, "index", *options)
        client.world.actors.sleep(0.005)


def _choose_write(random: Random, key: bytes) -> Request:
    if random.random() < 0.15:
        return "DEL", key
    text = " ".join(random.choices(_WORDS, k=random.randint(1, 5)))
    return "HSET", key, "text", text, "color", random.choice(_WORDS[:3]), "price", random.randrange(10)


def query_time_series(client: Client) -> None:
    """Add samples to series in several slots, and query them by their labels."""
    random, searcher = client.random, _Searcher(client)
    for turn, _ in enumerate(client.world.take_turns(0.08)):
        key, labels = client.choose_key(b"series%d" % random.randrange(3)), ("kind", "generated", "color")
        options = ("CHUNK_SIZE", 48, "ENCODING", "UNCOMPRESSED", "LABELS", *labels, random.choice(_WORDS[:3]))
        additions = [("TS.ADD", key, turn * 4 + index, random.randrange(100), *options) for index in range(4)]  # two chunks
        client.execute(*(build_single(*request) for request in ([("DEL", key)] if random.random() < 0.1 else additions)))
        searcher.compare(*random.choice(_SERIES_QUERIES).split())
    searcher.close()
