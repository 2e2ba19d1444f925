"""An emulated version against the real server: the command list, every option, and the fields of replies.

Each request goes to the real server, to a node's process, which has the native engine if that is built, and to a node in
this process, which runs only Python's handlers. Versions other than Redis 7.0, 8 and Valkey 9.1 are optional.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Command, Flag
from hashslot.node.text.command_syntax import Argument, parse_syntax
from hashslot.node.text.syntax_matching import list_tokens
from tests.support import tools
from tests.support.harness import Harness
from tests.support.oracle.command_metadata import reply_to_python
from tests.support.oracle.oracle import split_arguments
from tests.support.oracle.replies import RawConnection, ReplyTree, parse_single_reply
from tests.support.processes.polling import until
from tests.support.processes.servers import start

SERVER_KINDS = {
    "6.2": "redis-6.2",
    "7.0": "redis",
    "7.2": "redis-7.2",
    "7.4": "redis-7.4",
    "8.6": "redis-8.6",
    "8": "redis8",
    "valkey-9.0": "valkey-9.0",
    "valkey-9.1": "valkey",
}
Send = Callable[..., ReplyTree]

DATA = """
    FLUSHALL
    SET string 1
    HSET hash 1 1
    RPUSH list 1
    SADD set 1
    ZADD sorted-set 1 1
    GEOADD geo 1 1 1
    XADD stream 1-1 a b
    XGROUP CREATE stream 1 0
    XREADGROUP GROUP 1 1 STREAMS stream >
"""
"""One key for each group of commands, named after it."""


class Trio:
    """The real server of `version`, and two nodes that emulate it. All three speak RESP3."""

    def __init__(self, version: str, real: Send, nodes: list[Send]) -> None:
        self.version, self.real, self.nodes = version, real, nodes

    def send(self, table: str) -> None:
        for request in filter(None, map(split_arguments, table.splitlines())):
            for send in (self.real, *self.nodes):
                send(*request)

    def find_differences(self, requests: Iterable[list[bytes]], view: Callable[[ReplyTree], object]) -> list[str]:
        """Send `requests` to all three, and describe those for which `view` of a node's reply differs from the server's."""
        differences = []
        for request in requests:
            expected, *found = (view(send(*request)) for send in (self.real, *self.nodes))
            if found != [expected] * len(found):
                differences.append(f"{b' '.join(request).decode()}: {found} instead of {expected}")
        return differences

    def compare(self, requests: Iterable[list[bytes]], view: Callable[[ReplyTree], object]) -> None:
        """Assert that `find_differences` finds none."""
        differences = self.find_differences(requests, view)
        assert not differences, "\n".join(differences)


@contextmanager
def start_trio(version: str, *, clustered: bool = False) -> Iterator[Trio]:
    kind, options = SERVER_KINDS[version], ["--cluster-enabled", "yes"] * clustered
    if kind in tools.OPTIONAL and tools.find(kind) is None:
        pytest.skip(f"{kind} is missing: {tools.INSTALL[kind]}")
    server, _, number = version.rpartition("-")
    setting = f"{server or 'redis'}-version"
    with ExitStack() as stack:
        connections = []
        for arguments in ([kind, None], ["hashslot", None, f"--{setting}", number]):
            connections.append(RawConnection(stack.enter_context(start(*arguments, *options)).port, 3))
            stack.callback(connections[-1].close)
        harness = Harness(settings={setting: number}, clustered=clustered)
        harness.run("HELLO", 3)
        real, process = (connection.call for connection in connections)
        yield Trio(version, real, [process, lambda *args: parse_single_reply(harness.wire(*args, protocol=3))])


@pytest.fixture(scope="module", params=SERVER_KINDS)
def trio(request: pytest.FixtureRequest) -> Iterator[Trio]:
    with start_trio(request.param) as started:
        yield started


def parse_table(table: str) -> list[list[bytes]]:
    return list(filter(None, map(split_arguments, table.splitlines())))


# The command list -----------------------------------------------------------------------------------------------------

NOT_LISTED = {"6.2": {"stralgo", "post", "host:"}}
"""STRALGO is not implemented. The others only detect HTTP requests."""


def list_commands(send: Send) -> dict[str, list[Any]]:
    """Return the COMMAND entries of all commands and subcommands, except JSON and the probabilistic types.

    conda-forge's Redis 8 is built without those.
    """
    entries = [entry for parent in reply_to_python(send(b"COMMAND")) for entry in (parent, *(parent[9:] or [[]])[0])]
    return {entry[0].lower(): entry for entry in entries if "." not in entry[0]}


def test_the_same_commands_are_listed_with_the_same_arity_and_keys(trio: Trio) -> None:
    def summarize(name: str, entry: list[Any]) -> object:
        arity = None if name == "pfdebug" or name.startswith("v") else entry[1]  # Modules report -1 or a minimum.
        return len(entry), arity, entry[3:6], sorted({"write", "readonly", "movablekeys"} & set(entry[2]))

    expected = {name: summarize(name, entry) for name, entry in list_commands(trio.real).items()}
    for name in NOT_LISTED.get(trio.version, ()):
        del expected[name]
    for send in trio.nodes:
        assert {name: summarize(name, entry) for name, entry in list_commands(send).items()} == expected


def test_command_docs_has_no_token_that_the_server_does_not_document(trio: Trio) -> None:
    def collect_tokens(docs: dict[str, Any], name: str = "") -> Iterator[tuple[str, str]]:
        if "token" in docs:
            yield name, docs["token"].upper()
        for argument in docs.get("arguments", ()):
            yield from collect_tokens(argument, name)
        for subcommand, entry in docs.get("subcommands", {}).items():
            yield from collect_tokens(entry, subcommand)

    if trio.version == "6.2":
        pytest.skip("Redis 6.2 has no COMMAND DOCS")
    theirs, ours = (
        set(collect_tokens({"subcommands": reply_to_python(send(b"COMMAND", b"DOCS"))}))
        for send in (trio.real, trio.nodes[0])
    )
    undocumented = {
        ("client|list", "SLAVE"),
        *[("client|list", "PRIMARY")] * trio.version.startswith("valkey"),
        ("client|kill", "YES"),
        ("client|kill", "NO"),
        *(("bitop", name) for name in ("AND", "OR", "XOR", "NOT")),
    }
    assert {entry for entry in ours - theirs - undocumented if "." not in entry[0] and entry[0][0] != "v"} == set()


# Every command and option ---------------------------------------------------------------------------------------------

DISRUPTIVE = re.compile(
    r"shutdown|monitor|p?sync|replconf|replicaof|slaveof|failover|migrate|quit|reset|hello|multi|debug|pfselftest|"
    r"(bg)?save|bgrewriteaof|[ps]?(un)?subscribe|client\|(pause|reply)|script\|debug|module\|.*|cluster.*"
)
"""Commands that change the connection or the server, or need a cluster. They are generated only where they are unknown."""
REJECTION = re.compile(rb"ERR (unknown|wrong number|syntax error$|invalid stream id|unsupported unit)", re.IGNORECASE)
VALUES = {
    "timeout": "0.001",
    "ip:port": "127.0.0.1:1",
    "client-id": "999999",
    "maxage": "999999",
    "username": "nobody",
    "parameter": "hz",
    "type": "string",
}


def build_arguments(arguments: Iterable[Argument], token: str, command: Command) -> Iterator[str]:
    """Yield the required `arguments`, and the optional ones that lead to `token`."""
    for argument in arguments:
        if argument.optional and token not in list_tokens([argument]):
            continue
        if argument.token:
            yield argument.token
        if argument.type == "oneof":
            chosen = [other for other in argument.arguments if token in list_tokens([other])] or argument.arguments
            yield from build_arguments(chosen[:1], token, command)
        elif argument.type == "block":
            yield from build_arguments(argument.arguments, token, command)
        elif argument.type != "pure-token":
            key = {"bitmap": "string", "generic": "list"}.get(command.group, command.group)
            yield key if argument.type == "key" else VALUES.get(argument.name, "1")


def generate_requests(known: set[str]) -> Iterator[list[bytes]]:
    """Yield a request for each command of a node without a version, and one for each token of its syntax line."""
    for command in COMMANDS.iter_with_subcommands():
        is_known = command.name in known or (command.name.partition("|")[0] in known and "config|get" not in known)
        if command.subcommands or command.is_always_accepted or command.name.startswith("cluster|"):
            continue
        if (is_known and DISRUPTIVE.fullmatch(command.name)) or (command.group == "module" and "vadd" in known):
            continue
        names = command.name.upper().split("|")
        arguments = parse_syntax(command.syntax, len(names))
        for token in dict.fromkeys(["", *(list_tokens(arguments) if is_known else ())]):
            nobody = ["ID", "999999"] if command.name == "client|kill" and token else []
            yield [text.encode() for text in (*names, *nobody, *build_arguments(arguments, token, command))]


def view_rejection(reply: ReplyTree) -> bytes | None:
    """Return the text of an error that rejects a command or its syntax, or None for any other reply."""
    return reply.value if reply.kind == "-" and REJECTION.match(reply.value) else None


def test_every_command_and_option_is_rejected_exactly_where_the_server_rejects_it(trio: Trio) -> None:
    differences, requests = [], list(generate_requests(set(list_commands(trio.real))))
    assert len(requests) > 600
    trio.send(DATA)
    for request in requests:
        differences += trio.find_differences([request], view_rejection)
        if COMMANDS.resolve(request).flags & Flag.WRITE:
            trio.send(DATA)
        if request[:2] == [b"CLIENT", b"TRACKING"]:
            trio.send("CLIENT TRACKING OFF")
    assert not differences, "\n".join(differences)


USAGES = """
    SET string 1 NX GET
    SET string 1 get xx
    SET string 1 EX 100 ifeq 1
    SET ifeq IFEQ GET
    BITCOUNT string 0
    BITCOUNT string 0 1 bit
    BITOP AND ONE DIFF ANDOR
    HSCAN hash 0 MATCH NOVALUES
    HSCAN hash 0 COUNT 1 COUNT 2 novalues
    ZUNION 3 AGGREGATE COUNT sorted-set
    ZUNION 1 sorted-set WEIGHTS 2 aggregate count
    ZRANK sorted-set 1 WITHSCORE
    GEODIST geo 1 1 km
    GEODIST geo KM M
    GEOSEARCH geo FROMMEMBER BYPOLYGON BYRADIUS 1 km
    GEOSEARCH geo BYRADIUS 1 Km FROMMEMBER 1
    XADD stream 5-* a b
    XADD stream MAXLEN ~ 5 ACKED * a b
    XADD stream MAXLEN 5 NOMKSTREAM * ACKED 1-* IDMP KEEPREF
    XREAD STREAMS stream +
    XREAD STREAMS + 0
    XREADGROUP GROUP 1 CLAIM STREAMS stream >
    XREADGROUP COUNT 1 CLAIM 1 GROUP 1 1 STREAMS stream >
    XGROUP create stream ENTRIESREAD 0
    xgroup create stream other 0 mkstream entriesread 1
    EXPIRE string 100 NX
    HTTL hash FIELDS 1 1
    JSON
    GET
"""
"""Later usages that no single token shows, and keys and values that look like later options."""
SERVER_USAGES = """
    INFO cluster keyspace
    CONFIG GET hz timeout
    CONFIG SET hz 10 timeout 0
    CONFIG GET
    CLIENT GETNAME extra
    client nosuch
    CLIENT LIST TYPE pubsub ID 1
    CLIENT KILL ID 999998 999999
    CLIENT KILL ID 999999 TYPE pubsub
    COMMAND GETKEYS GET
    SCRIPT DEBUG NO lua
    SHUTDOWN ABORT
    SHUTDOWN ABORT SAFE
    BGSAVE CANCEL
"""


def test_later_usages_are_rejected_and_lookalikes_are_not(trio: Trio) -> None:
    trio.send(DATA)
    trio.compare(parse_table(USAGES + SERVER_USAGES), view_rejection)


def test_transactions_are_aborted_or_fail_in_exec_as_on_the_server(trio: Trio) -> None:
    def view(reply: ReplyTree) -> object:
        return list(map(view_rejection, reply.value)) if reply.kind == "*" else reply

    trio.send(DATA)
    requests = [each for request in parse_table(USAGES + SERVER_USAGES)[:-3] for each in ([b"MULTI"], request, [b"EXEC"])]
    trio.compare(requests, view)


def test_scripts_are_refused_the_same_commands_and_names(trio: Trio) -> None:
    def view(reply: ReplyTree) -> object:
        """Redis 6.2 puts the line number before an error of its own, which is not emulated."""
        return (
            view_rejection(ReplyTree(reply.kind, re.sub(rb"^@user_script: 1:", b"ERR", reply.value)))
            if reply.kind == "-"
            else None
        )

    trio.send(DATA)
    calls = [[b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *request] for request in parse_table(USAGES)]
    trio.compare(calls, view)
    scripts = [b"return type(redis.%b)" % name for name in (b"REDIS_VERSION", b"acl_check_cmd", b"SERVER_NAME")]
    scripts += [
        b"return type(rawget(_G, 'x')) .. tostring((pcall(function() return %b end)))" % name for name in (b"os", b"server")
    ]
    scripts += [b"#!lua\nreturn 1"]
    trio.compare(([b"EVAL", script, b"0"] for script in scripts), lambda reply: reply)


ACL_RULES = (
    "%R~a (~a) clearselectors db=1 alldbs +httl -sintercard +@json +@array -config|get +client|capa +config|get +@all"
)


def test_later_acl_rules_and_categories_are_rejected(trio: Trio) -> None:
    rules = [rule for rule in ACL_RULES.split() if (trio.version[0], rule) not in {("8", "+@json"), ("6", "+client|capa")}]
    requests = [[b"ACL", b"SETUSER", b"user", rule.encode()] for rule in rules]
    trio.compare(requests, lambda reply: reply.kind if b"|capa" in reply.value else reply)
    categories = [[b"ACL", b"CAT", name] for name in (b"hash", b"stream", b"list", b"scripting")]
    trio.compare(categories, lambda reply: sorted(reply_to_python(reply)))
    if not trio.version.startswith("8"):
        trio.compare([[b"ACL", b"CAT"]], lambda reply: reply)


# Replies --------------------------------------------------------------------------------------------------------------

CLIENT_FIELDS_OF_8 = re.compile(rb"omem-(un)?shared|io-thread|read-events|avg-pipeline-len-.*")
"""They describe Redis's own buffers and threads, and a node has them in no version."""


def view_shape(reply: ReplyTree) -> object:
    """Return the types and field names in a reply, and the field names in its CLIENT LIST lines."""
    if reply.kind == "%":
        return [(name.value, view_shape(value)) for name, value in reply.value]
    if reply.kind in "*~":
        return [view_shape(item) for item in reply.value]
    if reply.kind in "$=" and b" laddr=" in reply.value:
        line = reply.value.splitlines()[0]
        return [name for name in re.findall(rb"([\w-]+)=", line) if not CLIENT_FIELDS_OF_8.fullmatch(name)], b"|" in line
    return reply.kind


def test_replies_have_the_fields_of_the_server(trio: Trio) -> None:
    trio.send(
        f"{DATA}\nAUTH nobody wrong\nCONFIG SET slowlog-log-slower-than 0\nPING\nCONFIG SET slowlog-log-slower-than 9999"
    )
    requests = """
        XINFO STREAM stream
        XINFO STREAM stream FULL
        XINFO GROUPS stream
        XINFO CONSUMERS stream 1
        XAUTOCLAIM stream 1 1 0 0
        CLIENT INFO
        CLIENT LIST
        ACL LOG 1
        ACL LOG RESET
        ACL GETUSER nobody
        SLOWLOG GET 1
        COMMAND INFO get
    """
    if trio.version < "8":
        requests += "HELLO 3\nMODULE LIST"
    if trio.version != "6.2":
        requests += "\nCOMMAND DOCS get"
    trio.compare(parse_table(requests), view_shape)
    trio.send("ACL SETUSER shown on nopass ~a ~b resetchannels &c +get")
    users = [[b"ACL", b"GETUSER", name] for name in (b"default", b"shown")]
    trio.compare(users, lambda reply: [pair for pair in reply.value if pair[0].value != b"flags" or trio.version == "6.2"])


def test_info_hello_and_scripts_report_the_release(trio: Trio) -> None:
    def view(reply: ReplyTree) -> object:
        return re.search(r"version\W+(?:\$b')?(\d+\.\d+)\.\d+", repr(reply))[1]

    trio.compare([[b"INFO", b"server"], [b"HELLO"]], view)
    script = b"return {string.match(redis.REDIS_VERSION or '', '%d+%.%d+'), (redis.REDIS_VERSION_NUM or 0) / 256}"
    trio.compare([[b"EVAL", script, b"0"]], lambda reply: reply)


@pytest.mark.parametrize("trio", ["valkey-9.0", "valkey-9.1"], indirect=True)
def test_valkey_names_itself_as_extended_redis_compatibility_says(trio: Trio) -> None:
    identity = re.compile(rb"^(?:redis_version|server_name|valkey_\w+|redis_mode|server_mode):.*", re.MULTILINE)
    script = b"return {server.SERVER_NAME, server.VALKEY_VERSION, server.VALKEY_VERSION_NUM, redis.REDIS_VERSION}"
    for value in ("yes", "no"):
        trio.send(f"CONFIG SET extended-redis-compatibility {value}")
        trio.compare([[b"INFO", b"server"]], lambda reply: identity.findall(reply.value))
        trio.compare([[b"HELLO"]], lambda reply: reply.value[:3])
        trio.compare([[b"EVAL", script, b"0"]], lambda reply: reply)


VALKEY_ADDITIONS = """
    HSETEX new XX FIELDS 1 a 1
    EXISTS new
    HSETEX new NX FXX FIELDS 1 a 1
    EXISTS new
    HSETEX new nx NX EXAT 9999999999 FIELDS 1 a 1
    HSETEX new NX FIELDS 1 b 2
    HSETEX new XX FNX FIELDS 1 a 2
    HSETEX new XX FNX FIELDS 1 c 3
    HSETEX new NX XX FIELDS 1 d 4
    HSETEX string NX FIELDS 1 a 1
    HMGET new a b c d
    HEXPIRETIME new FIELDS 2 a c
    HGETDEL new FIELDS 1 a
    HSETEX hash FIELDS 1 NX XX
    HEXPIRE hash 100 NX FIELDS 2 1 missing
    HPERSIST hash FIELDS 2 1 NX
    HGETEX hash PERSIST FIELDS 1 1
    SET string 2 IFEQ 0
    SET string 2 IFEQ 1 GET
    BITCOUNT string 0
    DELIFEQ string 1
    DELIFEQ string 2
    MSETEX 2 a 1 b 2 NX EX 100
    ZSCAN sorted-set 0 NOSCORES
    XREAD STREAMS stream +
    SCRIPT DEBUG NO other
"""


@pytest.mark.parametrize("trio", ["valkey-9.0", "valkey-9.1"], indirect=True)
def test_additions_of_valkey_give_its_replies(trio: Trio) -> None:
    trio.send(DATA)
    trio.compare(parse_table(VALKEY_ADDITIONS), lambda reply: reply)


@pytest.mark.parametrize("trio", ["valkey-9.1"], indirect=True)
@pytest.mark.parametrize("version", ["7.2", "8.0", "8.1"])
def test_an_older_valkey_has_the_commands_and_tokens_that_the_newest_dates_to_it(trio: Trio, version: str) -> None:
    def collect(docs: dict[str, Any], name: str, newest: str) -> Iterator[tuple[str, str]]:
        if docs.get("since", "")[:3] <= newest:
            yield name, docs.get("token", "").upper()
            for argument in docs.get("arguments", ()):
                yield from collect(argument, name, newest)
            for subcommand, entry in docs.get("subcommands", {}).items():
                yield from collect(entry, subcommand, newest)

    def list_entries(reply: ReplyTree, newest: str = "9.9") -> set[tuple[str, str]]:
        return set(collect({"subcommands": reply_to_python(reply)}, "", newest))

    real = trio.real(b"COMMAND", b"DOCS")
    comparable = list_entries(real) & list_entries(trio.nodes[0](b"COMMAND", b"DOCS"))
    comparable -= {("hscan", "NOVALUES"), ("zscan", "NOSCORES")}  # Valkey 8.0 added them, but they have no `since`.
    harness = Harness(settings={"valkey-version": version})
    harness.run("HELLO", 3)
    ours = parse_single_reply(harness.wire("COMMAND", "DOCS", protocol=3))
    assert len(comparable) > 800
    assert list_entries(ours) & comparable == list_entries(real, version) & comparable


@pytest.mark.parametrize("version", SERVER_KINDS)
def test_cluster_subcommands_and_replies_are_those_of_the_server(version: str) -> None:
    with start_trio(version, clustered=True) as trio:
        trio.send("CLUSTER ADDSLOTS 1")
        trio.compare([[b"CLUSTER", b"SLOTS"]], view_shape)
        subcommands = [
            name for name, entry in COMMANDS.by_name[b"cluster"].subcommands.items() if not entry.is_always_accepted
        ]
        harmless = [[b"CLUSTER", name] for name in subcommands if name not in (b"reset", b"flushslots")]
        trio.compare([*harmless, [b"CLUSTERSCAN", b"0"]], view_rejection)
        trio.compare(parse_table("CLUSTER SETSLOT 1 STABLE TIMEOUT 1"), lambda reply: reply)


@pytest.mark.parametrize("version", SERVER_KINDS)
def test_sort_patterns_in_a_cluster_follow_the_server(version: str) -> None:
    with start_trio(version, clustered=True) as trio:
        trio.send("CONFIG SET cluster-require-full-coverage no\nCLUSTER ADDSLOTS 15495")
        for send in (trio.real, *trio.nodes):
            until(lambda send=send: "cluster_state:ok" in str(send(b"CLUSTER", b"INFO")), "serving")
        trio.compare(parse_table("RPUSH a 1\nSORT a BY {a}*\nSORT a get #\nSORT a BY nosort"), lambda reply: reply)


@pytest.mark.parametrize("misplaced", ["WATCH a", "MULTI"])
def test_misplaced_command_aborts_a_transaction_only_where_the_server_does(trio: Trio, misplaced: str) -> None:
    trio.compare(parse_table(f"MULTI\n{misplaced}\nSET a 1\nEXEC"), lambda reply: reply)


def test_cjson_has_the_options_of_the_server(trio: Trio) -> None:
    scripts = [b"return type(%b.decode_array_with_array_mt)" % library for library in (b"cjson", b"cjson.new()")]
    trio.compare([[b"EVAL", script, b"0"] for script in scripts], lambda reply: reply)
