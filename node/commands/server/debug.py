"""The DEBUG command, which is meant for tests and must be enabled with `enable-debug-command`.

Subcommands for structures that hashslot does not have (quicklists, heap maps) succeed and do nothing.

Performs I/O: DEBUG SLEEP blocks the process and DEBUG PANIC aborts it.
"""

import hashlib
import os
import re
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster.catalog import Catalog
from hashslot.node.base.logs import log
from hashslot.node.binary.errors import LoadError
from hashslot.node.commands.arguments import parse_integer, parse_non_negative_integer
from hashslot.node.commands.common import build_save_options, check_may_propagate
from hashslot.node.commands.generic.objects import emulate_refcount
from hashslot.node.commands.server.reload_aof import reload_aof
from hashslot.node.keyspace.database import Database, Value
from hashslot.node.loading.rdb_loader import load_rdb_blocking
from hashslot.node.persistence.encodings import SAVERS
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Attributed, BigNumber, OrderedSet, Push, Reply, Verbatim
from hashslot.node.settings.config_rewrite import rewrite_config_file
from hashslot.node.settings.process import ALL_PACKET_TYPES
from hashslot.node.text.glob import match
from hashslot.node.text.numbers import INT_MAX, ULLONG_MAX, format_double, parse_memory
from hashslot.node.text.quoting import quote_bytes
from hashslot.node.types import get_encoding, get_type_name
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.streams.stream import Stream
from hashslot.node.types.vector_set import VectorSet
from hashslot.node.types.zset import ZSet

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.state.context import Context


group = CommandGroup("server")

NOT_ALLOWED = (
    'ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it from a'
    " local connection, otherwise you need to set this option in the configuration file, and then restart the server."
)
_WRONG_TYPE_NAME = (
    "ERR Wrong protocol type name. Please use one of the following: string|integer|double|bignum|null|array|set|map"
    "|attrib|push|verbatim|true|false"
)
_LEADING_FLOAT = re.compile(rb"\s*[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?")
_PAYLOAD_OVERHEAD_BYTES = 11
"""The bytes of a DUMP payload outside its body: the type before it, the version and checksum after it."""
_PACKED_MAX = 4 << 30


# DIGEST ---------------------------------------------------------------------------------------------------------------

_EMPTY_DIGEST = bytes(20)
_TYPE_NUMBERS = {"string": 0, "list": 1, "set": 2, "zset": 3, "hash": 4, "stream": 6}
_MODULE_TYPE_NUMBER = 5


def _mix_ordered(digest: bytes, data: bytes) -> bytes:
    """Mix `data` into `digest` so that the result depends on the order of mixing (Redis's `mixDigest`)."""
    return hashlib.sha1(_mix_unordered(digest, data)).digest()


def _mix_unordered(digest: bytes, data: bytes) -> bytes:
    """Mix `data` into `digest` so that the result does not depend on the order of mixing (Redis's `xorDigest`)."""
    return _xor_digests(digest, hashlib.sha1(data).digest())


def _xor_digests(left: bytes, right: bytes) -> bytes:
    """Return the bitwise XOR of two 20-byte digests."""
    return (int.from_bytes(left, "big") ^ int.from_bytes(right, "big")).to_bytes(20, "big")


def compute_value_digest(value: Value, expires: bool, digest: bytes = _EMPTY_DIGEST) -> bytes:
    """Return the DEBUG DIGEST-VALUE digest of `value`, mixed into `digest`. `expires` says whether the key has a TTL.

    Servers that hold equal data compute equal digests.
    """
    digest = _mix_ordered(digest, _TYPE_NUMBERS.get(get_type_name(value), _MODULE_TYPE_NUMBER).to_bytes(4, "big"))
    if isinstance(value, Hash):
        for field, text in value.as_mapping().items():
            digest = _mix_unordered(digest, _mix_ordered(_mix_ordered(_EMPTY_DIGEST, field), text))
    elif isinstance(value, List):
        for element in value:
            digest = _mix_ordered(digest, element)
    elif isinstance(value, Stream):
        for number, items in value.entries():
            digest = _mix_ordered(digest, b"%d.%d" % (number >> 64, number & ULLONG_MAX))
            for item in items:
                digest = _mix_ordered(digest, item)
    elif isinstance(value, ZSet):
        for member, score in value.as_mapping().items():
            digest = _mix_unordered(digest, _mix_ordered(_mix_ordered(_EMPTY_DIGEST, member), format_double(score)))
    elif isinstance(value, VectorSet):  # The graph's links differ between servers, so skip them.
        for node in value.by_id.values():
            digest = _mix_unordered(
                digest,
                _mix_ordered(
                    _mix_ordered(_mix_ordered(_EMPTY_DIGEST, node.name), value.graph.vector(node.id)), node.attributes
                ),
            )
    elif get_type_name(value) not in _TYPE_NUMBERS:  # Another module type: digest its serialized form.
        digest = _mix_ordered(digest, SAVERS[type(value)](value, SaveOptions(compress=False))[1])
    elif isinstance(value, Set):
        for member in value.members():
            digest = _mix_unordered(digest, member)
    else:
        digest = _mix_ordered(digest, b"%d" % value if isinstance(value, int) else bytes(value))
    return _mix_unordered(digest, b"!!expire!!") if expires else digest


def compute_dataset_digest(databases: list[Database]) -> bytes:
    """Return the DEBUG DIGEST digest of all `databases`, which is all zeros if they are empty."""
    total = _EMPTY_DIGEST
    for database in databases:
        if not len(database):
            continue
        total = _mix_ordered(total, database.index.to_bytes(4, "big"))
        for keys in database.slots:
            for key, value in keys.items():
                total = _mix_unordered(
                    total, compute_value_digest(value, key in database.expires, _mix_ordered(_EMPTY_DIGEST, key))
                )
    return total


# Subcommands ----------------------------------------------------------------------------------------------------------


def _debug_digest(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG DIGEST: return the digest of all data in hexadecimal."""
    return compute_dataset_digest(ctx.node.databases).hex()


def _debug_digest_value(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG DIGEST-VALUE: return the digest of each key's value, or zeros for a missing key."""
    digests = []
    for key in args[2:]:
        value = ctx.database.get_mapping(key).get(key)
        digests.append((_EMPTY_DIGEST if value is None else compute_value_digest(value, key in ctx.expires)).hex())
    return digests


def _debug_sleep(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG SLEEP: block the whole server for the given number of seconds."""
    number = _LEADING_FLOAT.match(args[2])
    time.sleep(max(0.0, float(number.group())) if number else 0)
    return OK


def _require_value(ctx: Context, key: bytes) -> Value:
    """Return the value at `key`, even if the key has expired, without updating its access time.

    Raises: CommandError if the key does not exist.
    """
    value = ctx.database.get_mapping(key).get(key)
    if value is None:
        raise CommandError(errors.NO_SUCH_KEY)
    return value


def _debug_object(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG OBJECT: report a value's encoding, serialized length and idle time."""
    value = _require_value(ctx, args[2])
    access = ctx.node.key_access
    idle_s = 0 if access.is_lfu else access.get_idle_ms(ctx.database, args[2]) // 1000
    body_size = len(dump(value, build_save_options(ctx.config))) - _PAYLOAD_OVERHEAD_BYTES
    last_used = (ctx.now_ms // 1000 - idle_s) & (1 << 24) - 1
    return (
        f"Value at:{id(value):#x} refcount:{emulate_refcount(ctx, value)} encoding:{get_encoding(value, ctx.config)}"
        f" serializedlength:{body_size} lru:{last_used} lru_seconds_idle:{idle_s}"
    )


def _debug_listpack(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG LISTPACK: print the DUMP payload of a listpack-encoded value to standard output."""
    value = _require_value(ctx, args[2])
    if get_encoding(value, ctx.config) != "listpack":
        raise CommandError("ERR Not a listpack encoded object.")
    body = dump(value, build_save_options(ctx.config))
    print(f"{quote_bytes(args[2]).decode()}: {len(body)} bytes {quote_bytes(body).decode()}", flush=True)
    return "Listpack structure printed on stdout"


def _debug_populate(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG POPULATE: create numbered string keys, skipping those that exist. The keys are not propagated."""
    count = parse_non_negative_integer(args[2])
    prefix = args[3] if len(args) > 3 else b"key"
    size = parse_non_negative_integer(args[4]) if len(args) > 4 else 0
    database = ctx.database
    for number in range(count):
        key, value = b"%b:%d" % (prefix, number), b"value:%d" % number
        if key not in database.get_mapping(key):
            database.store(key, value if not size else value[:size].ljust(size, b"\0"), None)
    return OK


_SAMPLE_REPLIES: dict[bytes, Callable[[], Reply]] = {
    b"string": lambda: b"Hello World",
    b"integer": lambda: 12345,
    b"double": lambda: 3.141,
    b"null": lambda: None,
    b"array": lambda: [0, 1, 2],
    b"set": lambda: OrderedSet((0, 1, 2)),
    b"map": lambda: {0: False, 1: True, 2: False},
    b"verbatim": lambda: Verbatim(b"This is a verbatim\nstring"),
    b"true": lambda: True,
    b"false": lambda: False,
    b"bignum": lambda: BigNumber(1234567999999999999999999999999999999),
    b"attrib": lambda: Attributed({b"key-popularity": [b"key:123", 90]}, b"Some real reply following the attribute"),
}


def _debug_protocol(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG PROTOCOL: return a sample reply of the requested RESP type."""
    kind = args[2].lower()
    if kind == b"push":
        if ctx.client.resp < 3:
            raise CommandError("ERR RESP2 is not supported by this command")
        ctx.client.push(Push([b"server-cpu-usage", 42]))
        return b"Some real reply following the push reply"
    reply = _SAMPLE_REPLIES.get(kind)
    if reply is None:
        raise CommandError(_WRONG_TYPE_NAME)
    return reply()


def _debug_set_active_expire(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG SET-ACTIVE-EXPIRE: turn the background deletion of expired keys on or off."""
    ctx.node.debug.active_expire = _atoi(args[2]) != 0
    return OK


def _debug_reload(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG RELOAD: save the RDB file, flush all data and load the file again.

    Nothing is propagated, because replicas already have the data that is loaded.
    """
    options = {word.upper() for word in args[2:]}
    if options - {b"MERGE", b"NOFLUSH", b"NOSAVE"}:
        raise CommandError("ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.")
    node = ctx.node
    try:
        if b"NOSAVE" not in options:
            node.rdb_saver.save_blocking()
        if b"NOFLUSH" not in options:
            node.flush_databases(node.databases)
        records = load_rdb_blocking(
            node.dataset, node.rdb_saver.path, merge=b"MERGE" in options, verify=not node.debug.skip_checksum_validation
        )
        node.libraries.restore(records.library_sources, b"replace" if b"NOFLUSH" in options else b"flush")
    except (OSError, LoadError, CommandError) as error:
        log.warning("DEBUG RELOAD: %s", error)
        raise CommandError("ERR Error trying to load the RDB dump, check server logs.") from None
    if records.catalog is not None or b"NOFLUSH" not in options:
        node.search.install(records.catalog or Catalog())
    node.aof.on_full_sync_loaded()
    node.io.call_later(0, node.blocking.retry_all)
    log.warning("DB reloaded by DEBUG RELOAD")
    return OK


def _debug_loadaof(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG LOADAOF: flush the AOF, drop all data and load the AOF again."""
    node = ctx.node
    if not ctx.may_block or node.loading.progress is not None:  # The AOF does not have the open transaction's writes yet.
        raise CommandError("ERR DEBUG LOADAOF is not allowed in a transaction or script, or while data is being loaded")
    try:
        reload_aof(node, node.aof, lambda: node.flush_databases(node.databases))
    except LoadError as error:
        log.warning("DEBUG LOADAOF: %s", error)
        raise CommandError("ERR Error trying to load the AOF files, check server logs.") from None
    node.rdb_saver.reset_changes()
    log.warning("Append Only File loaded by DEBUG LOADAOF")
    return OK


def _debug_aof_flush_sleep(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG AOF-FLUSH-SLEEP: block for the given microseconds before each write to the AOF."""
    ctx.node.aof.writer.delay_writes(min(max(0, _atoi(args[2])), INT_MAX))
    return OK


def _debug_set_skip_checksum_validation(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG SET-SKIP-CHECKSUM-VALIDATION: let RESTORE and DEBUG RELOAD accept wrong checksums (1), or not (0)."""
    ctx.node.debug.skip_checksum_validation = _atoi(args[2]) != 0
    return OK


def _debug_config_rewrite_force_all(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG CONFIG-REWRITE-FORCE-ALL: rewrite the configuration file, including settings at their defaults."""
    node = ctx.node
    path = node.identity.config_file or node.config.file
    if not path:
        raise CommandError("ERR The server is running without a config file")
    try:
        rewrite_config_file(path, node.config, node.users.format_config_lines(), force_all=True)
    except OSError as error:
        raise CommandError(f"ERR CONFIG-REWRITE-FORCE-ALL failed: {error.strerror}") from None
    return OK


def _debug_log(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG LOG: write the message to the log."""
    log.warning("DEBUG LOG: %s", args[2].decode("utf-8", "backslashreplace"))
    return OK


def _debug_pause_cron(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG PAUSE-CRON: pause or resume the node's periodic tasks."""
    ctx.node.debug.pause_cron = _atoi(args[2]) != 0
    return OK


def _debug_set_disable_deny_scripts(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG SET-DISABLE-DENY-SCRIPTS: let scripts call commands flagged `noscript` (1), or forbid that (0)."""
    ctx.node.debug.disable_deny_scripts = _atoi(args[2]) != 0
    return OK


def _debug_replybuffer(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG REPLYBUFFER: validate the arguments and do nothing, since reply buffers have no fixed size here."""
    if args[2].upper() == b"PEAK-RESET-TIME":
        if args[3].lower() not in (b"never", b"reset"):
            parse_integer(args[3])
    elif args[2].upper() != b"RESIZING":
        raise _unknown_subcommand_error(args)
    return OK


def _debug_stringmatch_len(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG STRINGMATCH-LEN: return 1 if the glob pattern matches the string, else 0."""
    return int(match(args[2], args[3]))


def _debug_quicklist_packed_threshold(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG QUICKLIST-PACKED-THRESHOLD: validate the given size, and reply OK.

    The size has no effect, because hashslot has no quicklists.
    """
    size = parse_memory(args[2])
    if size is None or size > _PACKED_MAX:
        raise CommandError("ERR argument must be a memory value bigger than 1 and smaller than 4gb")
    return OK


def _debug_no_op(ctx: Context, args: Args) -> Reply:
    """Reply OK to a subcommand that has no effect in hashslot."""
    return OK


def _debug_change_repl_id(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG CHANGE-REPL-ID: choose a new replication ID, so that replicas cannot resume with PSYNC."""
    ctx.node.replication.change_id()
    return OK


def _debug_replicate(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG REPLICATE: propagate the given command without executing it."""
    check_may_propagate(ctx)
    ctx.propagate(*args[2:])
    return OK


def _debug_drop_cluster_packet_filter(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG DROP-CLUSTER-PACKET-FILTER: drop incoming bus packets of one type, none for -1, or all for -2."""
    kind = parse_integer(args[2])
    ctx.node.debug.drop_packet_filter = ALL_PACKET_TYPES if kind == -2 else kind if kind < ALL_PACKET_TYPES else -1
    return OK


def _debug_close_link_on_packet_drop(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG CLOSE-CLUSTER-LINK-ON-PACKET-DROP: set whether dropping a bus packet also closes its connection.

    Packets are dropped by DEBUG DROP-CLUSTER-PACKET-FILTER.
    """
    ctx.node.debug.close_link_on_drop = _atoi(args[2]) != 0
    return OK


def _atoi(text: bytes) -> int:
    """Parse the leading digits of `text` as C's `atoi` does. Return 0 if there are none."""
    digits = re.match(rb"\s*[+-]?\d+", text)
    return int(digits.group()) if digits else 0


def _debug_restart(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG RESTART: rewrite the configuration file, if there is one, and restart after an optional delay."""
    delay_ms = parse_integer(args[2]) if len(args) > 2 else 0
    node = ctx.node
    path = node.identity.config_file or node.config.file
    if path:
        try:
            rewrite_config_file(path, node.config, node.users.format_config_lines())
        except OSError:
            raise CommandError("ERR failed to restart the server. Check server logs.") from None
    node.io.call_later(max(0, delay_ms), lambda: _shut_down_to_restart(node))
    return OK


def _shut_down_to_restart(node: Node) -> None:
    """Shut `node` down and start its process again. This is the last step of DEBUG RESTART."""
    node.shutdown.restart()


def _debug_panic(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG PANIC: abort the process."""
    os.abort()


def _debug_error(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG ERROR: reply with the given text as an error."""
    raise CommandError(args[2].decode("utf-8", "surrogateescape").replace("\r", " ").replace("\n", " "))


SubcommandHandler = Callable[["Context", Args], Reply]

_SUBCOMMANDS: dict[bytes, tuple[int, int, SubcommandHandler, str, str]] = {
    b"AOF-FLUSH-SLEEP": (3, 3, _debug_aof_flush_sleep, "<microseconds>", "Block this long before each write to the AOF."),
    b"CHANGE-REPL-ID": (
        2,
        2,
        _debug_change_repl_id,
        "",
        "Change the replication ID, which forces replicas into a full sync.",
    ),
    b"CLOSE-CLUSTER-LINK-ON-PACKET-DROP": (
        3,
        3,
        _debug_close_link_on_packet_drop,
        "<0|1>",
        "Also close the bus link when the packet filter drops a packet.",
    ),
    b"CONFIG-REWRITE-FORCE-ALL": (
        2,
        2,
        _debug_config_rewrite_force_all,
        "",
        "Write all settings to the configuration file.",
    ),
    b"DICT-RESIZING": (3, 3, _debug_no_op, "<0|1>", "Accepted without effect."),
    b"DIGEST": (2, 2, _debug_digest, "", "Return a digest of all data. Servers with equal data have equal digests."),
    b"DIGEST-VALUE": (2, 1 << 30, _debug_digest_value, "<key> [<key> ...]", "Return a digest of each key's value."),
    b"DROP-CLUSTER-PACKET-FILTER": (
        3,
        3,
        _debug_drop_cluster_packet_filter,
        "<packet-type>",
        "Drop bus packets of this type; -1 for none, -2 for all.",
    ),
    b"ERROR": (3, 3, _debug_error, "<string>", "Reply with this error."),
    b"JMAP": (2, 1 << 30, _debug_no_op, "", "Accepted without effect."),
    b"LISTPACK": (3, 3, _debug_listpack, "<key>", "Print the serialized form of a small hash to standard output."),
    b"LOADAOF": (2, 2, _debug_loadaof, "", "Flush the AOF, drop all data, and load it from the AOF."),
    b"LOG": (3, 3, _debug_log, "<message>", "Write the message to the log."),
    b"OBJECT": (3, 4, _debug_object, "<key>", "Show a value's encoding and serialized size."),
    b"PANIC": (2, 2, _debug_panic, "", "Abort the process immediately."),
    b"PAUSE-CRON": (3, 3, _debug_pause_cron, "<0|1>", "Pause (1) or resume (0) periodic tasks."),
    b"POPULATE": (3, 5, _debug_populate, "<count> [<prefix>] [<size>]", "Create string keys without propagating them."),
    b"PROTOCOL": (3, 3, _debug_protocol, "<type>", "Reply with a value of this type."),
    b"QUICKLIST-PACKED-THRESHOLD": (
        3,
        3,
        _debug_quicklist_packed_threshold,
        "<size>",
        "Accepted without effect.",
    ),
    b"RELOAD": (2, 5, _debug_reload, "[NOSAVE] [NOFLUSH] [MERGE]", "Save all data, drop it, and load it from the file."),
    b"REPLICATE": (
        3,
        1 << 30,
        _debug_replicate,
        "<command> [<arg> ...]",
        "Propagate a command to replicas without running it.",
    ),
    b"REPLYBUFFER": (
        4,
        4,
        _debug_replybuffer,
        "PEAK-RESET-TIME <milliseconds|NEVER|RESET> | RESIZING <0|1>",
        "Accepted without effect.",
    ),
    b"RESTART": (2, 3, _debug_restart, "[<milliseconds>]", "Rewrite the configuration file and restart."),
    b"SET-ACTIVE-EXPIRE": (3, 3, _debug_set_active_expire, "<0|1>", "Enable (1) or disable (0) active expiry."),
    b"SET-DISABLE-DENY-SCRIPTS": (
        3,
        3,
        _debug_set_disable_deny_scripts,
        "<0|1>",
        "Let scripts call commands flagged noscript.",
    ),
    b"SET-SKIP-CHECKSUM-VALIDATION": (
        3,
        3,
        _debug_set_skip_checksum_validation,
        "<0|1>",
        "Let RESTORE and DEBUG RELOAD accept wrong checksums.",
    ),
    b"SLEEP": (3, 3, _debug_sleep, "<seconds>", "Block the whole server. Fractions of a second are allowed."),
    b"STRINGMATCH-LEN": (
        4,
        4,
        _debug_stringmatch_len,
        "<pattern> <string>",
        "Return whether a glob pattern matches a string.",
    ),
}
"""Subcommand name -> minimum and maximum of `len(args)`, handler, syntax and HELP text."""


def _format_help() -> list[str]:
    """Return the lines of DEBUG HELP."""
    lines = ["DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    for name, (_, _, _, syntax, summary) in _SUBCOMMANDS.items():
        lines += [f"{name.decode()} {syntax}".rstrip(), f"    {summary}"]
    return [*lines, "HELP", "    Shows these lines."]


def _unknown_subcommand_error(args: Args) -> CommandError:
    """Return the error for a DEBUG request with an unknown subcommand or the wrong number of arguments."""
    name = args[1][:128].decode("utf-8", "surrogateescape")
    return CommandError(f"ERR unknown subcommand or wrong number of arguments for '{name}'. Try DEBUG HELP.")


def _is_debug_allowed(ctx: Context) -> bool:
    """Return whether `enable-debug-command` lets this client use DEBUG."""
    setting = ctx.config.enable_debug_command
    return setting == "yes" or (setting == "local" and ctx.client.is_local)


@group.command(
    "DEBUG",
    arity=-2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="1.0.0",
    summary="Provides subcommands for testing and debugging.",
    complexity="Depends on the subcommand.",
)
def debug(ctx: Context, args: Args) -> Reply:
    """Handle DEBUG: run the subcommand in `args[1]`. Fails unless `enable-debug-command` allows it for this client."""
    if not _is_debug_allowed(ctx):
        raise CommandError(NOT_ALLOWED)
    name = args[1].upper()
    if name == b"HELP" and len(args) == 2:
        return _format_help()
    entry = _SUBCOMMANDS.get(name)
    if entry is None or not entry[0] <= len(args) <= entry[1]:
        raise _unknown_subcommand_error(args)
    return entry[2](ctx, args)
