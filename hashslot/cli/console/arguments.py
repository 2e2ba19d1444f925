"""The client's options, which are a subset of redis-cli's and those that all our commands share. No I/O.

click cannot parse them: it would take `-pass` for `-p ass`, and importing it takes longer than all the rest of a command.
"""

import os
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from hashslot.node.base.hidden_passwords import mask_passwords

if TYPE_CHECKING:
    from hashslot.formats.addresses import ServerAddress


class ConsoleError(Exception):
    """The client cannot continue. It prints the message to standard error, and exits with status 1."""


class ConsoleOptions:
    """The parsed command line. `OPTIONS` describes the attributes."""

    host = socket_path = url = directory = user = name = sni = cacert = cacertdir = cert = key = ""
    password: str | None = None
    port: int | None = None
    database = protocol = ip_version = 0
    connect_timeout_s = timeout_s = interval_s = 0.0
    askpass = tls = insecure = no_auth_warning = follows_redirects = one_node = False
    repeat = 1
    reads_last_argument = quoted_input = fails_on_error = scan = pipe = help = version = False
    bigkeys = latency = latency_history = verbose = False
    stdin_tag = output = script = rdb = ""
    element_delimiter = reply_delimiter = "\n"
    shows_pushes: bool | None = None
    pattern = "*"
    count = 10
    pipe_timeout_s = 30.0
    is_local_tls = False
    """Whether the TLS files are those of the local server, whose certificate need not name a loopback address."""
    is_url_insecure = False
    """Whether the URL turns verification off, which applies unless an authority is given."""
    is_at_terminal = False
    """Whether standard output is a terminal."""
    is_valkey_cli = False
    """Whether the `redis-cli` was called by Valkey's name, under which it creates a cluster of any size."""
    cluster = ""
    cluster_replicas = 0
    cluster_pipeline = 10
    cluster_timeout_ms = 60_000
    cluster_yes = cluster_search_multiple_owners = cluster_replace = cluster_fixes_unreachable = False
    cluster_only_primaries = cluster_only_replicas = False

    def __init__(self, is_redis_cli: bool) -> None:
        """Create the default options of `redis-cli` if `is_redis_cli`, and otherwise those of `hashslot cli`."""
        self.is_redis_cli = is_redis_cli
        self.command: list[str] = []
        self.warnings: list[str] = []

    def adopt_url_tls(self, address: ServerAddress) -> None:
        """Store the TLS settings of `address`, except for the files that an option has named."""
        self.tls |= address.tls
        self.is_url_insecure |= address.insecure
        for name, path in address.tls_files:
            setattr(self, name, getattr(self, name) or path)

    @property
    def covers_cluster(self) -> bool:
        """Whether MONITOR, --scan and --bigkeys cover all nodes of a cluster."""
        return not self.is_redis_cli and not self.one_node


def _parse_seconds(text: str) -> float:
    """Parse a duration such as 0.5 or 500ms. Raises: ValueError if it is invalid."""
    from hashslot.formats.units import parse_duration

    return min(parse_duration(text, "s"), 10**9)  # A socket refuses a much longer one.


def _parse_ms(text: str) -> int:
    """Parse a duration such as 500 or 2min into milliseconds. Raises: ValueError if it is invalid."""
    from hashslot.formats.units import parse_duration

    return int(min(parse_duration(text, "ms"), 2**63))


def _parse_integer(text: str, minimum: int = 0, maximum: int = 2**63) -> int:
    """Parse a whole number. Raises: ValueError if it is invalid or out of range."""
    if not text.removeprefix("-").isdecimal():
        raise ValueError(f"{text!r} is not a whole number")
    if not minimum <= int(text) <= maximum:
        raise ValueError(f"{text} is out of range")
    return int(text)


def _parse_port(text: str) -> int:
    """Parse a TCP port. Raises: ValueError if it is invalid."""
    return _parse_integer(text, 1, 65_535)


def _parse_repeat(text: str) -> int:
    """Parse the number of times to send a command, which is negative for no limit. Raises: ValueError if it is invalid."""
    return _parse_integer(text, -(2**63))


def _parse_yes_no(text: str) -> bool:
    """Parse "yes" or "no", of which the first letter is enough. Raises: ValueError for anything else."""
    if text[:1].lower() not in ("y", "n"):
        raise ValueError(f"{text!r} is neither yes nor no")
    return text[0].lower() == "y"


OptionRow = tuple[str, str, Callable[[str], object] | str | int, str]
"""An option's names with any placeholder, its attribute, the parser of its value or else a constant, and its help."""

OPTIONS: dict[str, list[OptionRow]] = {
    "Connection": [
        ("-h, --host HOST", "host", str, "Host name or IP address."),
        ("-p, --port PORT", "port", _parse_port, "Port."),
        ("-s SOCKET", "socket_path", str, "Unix socket, instead of a host and port."),
        ("-u URL", "url", str, "redis[s]://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE], or valkey[s]://..."),
        ("--dir PATH", "directory", str, "Choose the local cluster or server that has this directory."),
        ("-a, --pass, --password PASSWORD", "password", str, "Password. REDISCLI_AUTH may hold it instead."),
        ("--user NAME", "user", str, "ACL user name."),
        ("--askpass", "askpass", True, "Prompt for the password."),
        ("--no-auth-warning", "no_auth_warning", True, "Do not warn about a password on the command line."),
        ("-n NUMBER", "database", _parse_integer, "Database."),
        ("--name NAME", "name", str, "Name of the connection."),
        ("-2", "protocol", 2, "Use RESP2, which is the default except with JSON output."),
        ("-3", "protocol", 3, "Use RESP3."),
        ("-4", "ip_version", 4, "Prefer the IPv4 addresses of a host name."),
        ("-6", "ip_version", 6, "Prefer its IPv6 addresses."),
        ("-c", "follows_redirects", True, "Follow MOVED and ASK redirects."),
        ("--one-node", "one_node", True, "Follow no redirects, and monitor or scan only this node."),
        ("-t TIME", "connect_timeout_s", _parse_seconds, "Connection timeout."),
        ("--timeout TIME", "timeout_s", _parse_seconds, "Connection and reply timeout. By default there is none."),
        ("--tls", "tls", True, "Connect with TLS."),
        ("--cacert FILE", "cacert", str, "File with the trusted CA certificates."),
        ("--cacertdir PATH", "cacertdir", str, "Directory with the trusted CA certificates."),
        ("--cert FILE", "cert", str, "Client certificate."),
        ("--key FILE", "key", str, "Private key of the client certificate."),
        ("--sni HOST", "sni", str, "Server name for TLS."),
        ("--insecure", "insecure", True, "Do not verify server certificates."),
    ],
    "Input": [
        ("-r COUNT", "repeat", _parse_repeat, "Send the command this many times, or without end for -1."),
        ("-i TIME", "interval_s", _parse_seconds, "Wait after each command of -r or --scan. With --latency: the duration."),
        ("-x", "reads_last_argument", True, "Read the last argument from standard input."),
        ("-X TAG", "stdin_tag", str, "Replace the argument TAG by standard input."),
        ("--quoted-input", "quoted_input", True, "Unquote each argument, as the prompt does."),
    ],
    "Output": [
        ("--raw", "output", "raw", "Print values as they are, which is the default outside a terminal."),
        ("--no-raw", "output", "terminal", "Print types, quotes and numbering, as in a terminal."),
        ("--csv", "output", "csv", "Print CSV."),
        ("--json", "output", "json", "Print JSON."),
        ("--quoted-json", "output", "quoted-json", "Print JSON in which bytes outside ASCII are escaped."),
        ("-d TEXT", "element_delimiter", str, "Delimiter between the elements of raw output."),
        ("-D TEXT", "reply_delimiter", str, "Delimiter after each reply of raw output."),
        ("--show-pushes yes|no", "shows_pushes", _parse_yes_no, "Print RESP3 pushes, which is the default in a terminal."),
        ("-e", "fails_on_error", True, "Exit with status 1 at an error reply."),
        ("--verbose", "verbose", True, "Accepted for scripts that pass it to redis-cli. It has no effect."),
    ],
    "Instead of a command": [
        ("--scan", "scan", True, "List the keys with SCAN."),
        ("--pattern PATTERN", "pattern", str, "With --scan or --bigkeys: only the keys that match."),
        ("--count COUNT", "count", _parse_integer, "With --scan or --bigkeys: the COUNT of each call."),
        ("--bigkeys", "bigkeys", True, "Find the key of each type that has the most elements."),
        ("--latency", "latency", True, "Measure the milliseconds that PING takes: for 1 s, or without end in a terminal."),
        ("--latency-history", "latency_history", True, "Measure them without end, starting afresh every 15 s."),
        ("--eval FILE", "script", str, "Run a Lua script. The arguments are KEY... , ARGUMENT..."),
        ("--pipe", "pipe", True, "Send standard input, which is RESP or inline commands, as one pipeline to one node."),
        ("--pipe-timeout TIME", "pipe_timeout_s", _parse_seconds, "With --pipe: the reply timeout, 30 s by default."),
        ("--rdb FILE", "rdb", str, "Save an RDB file of one node. - is standard output."),
        (
            "--cluster SUBCOMMAND",
            "cluster",
            str,
            "create, check, info, fix or call. `--cluster help` shows their arguments.",
        ),
        ("--cluster-replicas COUNT", "cluster_replicas", _parse_integer, "With create: replicas per primary."),
        ("--cluster-yes", "cluster_yes", True, "With create: do not ask for confirmation."),
        ("--cluster-search-multiple-owners", "cluster_search_multiple_owners", True, "With check or fix: find stray keys."),
        (
            "--cluster-fix-with-unreachable-masters, --cluster-fix-with-unreachable-primaries",
            "cluster_fixes_unreachable",
            True,
            "With fix: abandon their keys.",
        ),
        ("--cluster-replace", "cluster_replace", True, "With fix: a moved key replaces the owner's copy."),
        ("--cluster-pipeline COUNT", "cluster_pipeline", _parse_integer, "With fix: keys per MIGRATE."),
        ("--cluster-timeout MILLISECONDS", "cluster_timeout_ms", _parse_ms, "With fix: the timeout of MIGRATE."),
        ("--cluster-only-masters, --cluster-only-primaries", "cluster_only_primaries", True, "With call: skip replicas."),
        ("--cluster-only-replicas", "cluster_only_replicas", True, "With call: skip primaries."),
        ("-v, --version", "version", True, "Show the version and exit."),
        ("--help", "help", True, "Show this message and exit."),
    ],
}
"""The options, by section of the help."""

_ROWS = {
    name.rstrip(","): row for rows in OPTIONS.values() for row in rows for name in row[0].split() if name.startswith("-")
}
OPTION_NAMES = frozenset(_ROWS)
_NEEDS = {"--pattern": "scan bigkeys", "--count": "scan bigkeys", "--pipe-timeout": "pipe"} | {
    name: "cluster" for name in _ROWS if name.startswith("--cluster-")
}
_ENDS_ADDRESS = ("address", "-h", "--host", "-p", "--port", "-s", "-u", "--eval")
"""After one of these, an argument is not an address. After --eval, `user:1` is a key."""
_MODES_WITHOUT_COMMAND = ("--scan", "--pipe", "--rdb", "--bigkeys", "--latency", "--latency-history")
_EXCLUSIVE = (
    ("-2", "-3"),
    ("-4", "-6"),
    ("-x", "-X"),
    ("-c", "--one-node"),
    *(
        ("--scan", "--pipe", "--rdb", "--eval", "--cluster", "--bigkeys", last)
        for last in ("--latency", "--latency-history")
    ),
)
_UNSUPPORTED = {
    "--memkeys --memkeys-samples --keystats --keystats-samples --hotkeys --cursor --top": (
        "`hashslot plan HOST:PORT` finds large and hot keys."
    ),
    "--stat": "`hashslot lab` shows a cluster's activity, and `-r -1 -i 1 INFO` repeats INFO.",
    "--latency-dist --intrinsic-latency --lru-test --replica --slave --functions-rdb --ldb "
    "--ldb-sync-mode --vset-recall --vset-recall-count --vset-recall-ef --vset-recall-ele --quoted-pattern "
    "--tls-ciphers --tls-ciphersuites": "Use Redis's own redis-cli for it.",
}
"""The other options of redis-cli, with what to use instead."""
SUPPORTED_CLUSTER_COMMANDS = ("create", "check", "info", "fix", "call")


def parse_arguments(arguments: Sequence[str], is_redis_cli: bool) -> ConsoleOptions:
    """Parse the command line of `redis-cli` if `is_redis_cli`, and otherwise that of `hashslot cli`.

    Only `hashslot cli` accepts an address before the command. Everything from the command's name on belongs to the command,
    except with --cluster.

    Raises: ConsoleError if an option is unknown, unsupported, invalid or has no effect.
    """
    options, given, remaining = ConsoleOptions(is_redis_cli), set(), list(reversed(arguments))
    if remaining == ["-h"]:
        remaining = ["--help"]
    while remaining:
        argument = remaining.pop()
        if argument.startswith("-"):
            given.add(_apply_option(options, argument, remaining))
            if options.cluster and options.cluster not in SUPPORTED_CLUSTER_COMMANDS:
                return options  # Its options are unknown, and the error will name the command to use.
        elif options.cluster:
            options.command.append(argument)
        elif not is_redis_cli and given.isdisjoint(_ENDS_ADDRESS) and (":" in argument or argument.isdecimal()):
            given.add("address")
            _apply_address(options, argument)
        else:
            options.command = [argument, *reversed(remaining)]
            break
    _check_combination(options, given)
    options.follows_redirects |= options.covers_cluster
    return options


def _apply_option(options: ConsoleOptions, argument: str, remaining: list[str]) -> str:
    """Store the option `argument` in `options`, and return its name. Any value is popped from `remaining`.

    Raises: ConsoleError if it is unknown, unsupported or invalid.
    """
    name, equals, value = argument.partition("=") if argument.startswith("--") else (argument, "", "")
    for names, advice in _UNSUPPORTED.items():
        if name in names.split():
            raise ConsoleError(f"hashslot's client does not support {name}. {advice}")
    row = _ROWS.get(name)
    if row is None or (not (equals or remaining) if callable(row[2]) else equals):
        raise ConsoleError(f"Unrecognized option or bad number of args for: '{mask_passwords([name])[0]}'")
    _, attribute, parse, _ = row
    if callable(parse) and not equals:
        value = remaining.pop()
    try:
        setattr(options, attribute, _parse_value(parse, value, options.is_redis_cli) if callable(parse) else parse)
    except ValueError as error:
        raise ConsoleError(f"Invalid value for {name}: {error}.") from None
    if name == "-u":
        options.url = _quote_login(options.url) if options.is_redis_cli else options.url
        _apply_address(options, options.url)
    return name


def _parse_value[Value](parse: Callable[[str], Value], text: str, is_redis_cli: bool) -> Value:
    """Return `parse(text)`. Like C's `atoi` and `atof`, redis-cli reads only the start of a number, and 0 if there is none.

    Raises: ValueError if `text` is invalid.
    """
    try:
        return parse(text)
    except ValueError:
        if not is_redis_cli or parse is _parse_yes_no:
            raise
    import re

    number = re.match(r"\s*\+?(-?[0-9]*\.?[0-9]+)" if parse is _parse_seconds else r"\s*\+?(-?[0-9]+)", text)
    return parse(number[1] if number else "0")


def _quote_login(url: str) -> str:
    """Percent-encode special characters in the user name and password of `url`, so that the URL can be parsed.

    redis-cli accepts them unencoded, such as the / in a base64 password.
    """
    from urllib.parse import quote

    scheme, separator, rest = url.partition("://")
    login, at, location = rest.rpartition("@")
    return f"{scheme}{separator}{quote(os.fsencode(login), safe=':%')}{at}{location}"


def _apply_address(options: ConsoleOptions, text: str) -> None:
    """Store the parts of the HOST:PORT or URL `text` in `options`. Raises: ConsoleError if it is invalid."""
    from urllib.parse import urlsplit

    from hashslot.formats.addresses import parse_address

    try:
        address = parse_address(_take_database(options, text) if options.is_redis_cli else text)
    except ValueError as error:
        raise ConsoleError(f"Invalid address: {error}.") from None
    options.host = "" if text.isdecimal() else address.host
    options.port = address.port
    if "://" not in text:
        return
    if address.database is not None:
        options.database = address.database
    options.warnings += address.explain_unused_parts(handles_database=True)
    options.adopt_url_tls(address)
    if address.password or urlsplit(text).password is not None:
        options.user, options.password = address.user or options.user, address.password
    elif urlsplit(text).username and text == options.url:  # redis-cli takes a lone name for the password.
        options.password = address.user
    else:
        options.user = address.user or options.user


def _take_database(options: ConsoleOptions, url: str) -> str:
    """Store the database of `url` as redis-cli reads it, ignoring what follows the number. Return the URL up to its port."""
    import re

    match = re.match(r"(.*?://[^/?#]*)/*([^?#]*)", url)
    if match is None:
        return url
    if match[2]:
        options.database = _parse_value(_parse_integer, match[2], is_redis_cli=True)
    return match[1]


def _check_combination(options: ConsoleOptions, given: set[str]) -> None:
    """Check that the `given` options go together. Raises: ConsoleError if they conflict, or one would have no effect."""
    for group in _EXCLUSIVE:
        if len(both := [name for name in group if name in given]) > 1:
            raise ConsoleError(f"Options {both[0]} and {both[1]} are mutually exclusive.")
    if options.is_redis_cli:  # Scripts pass the same options to all its calls.
        return
    for name, modes in _NEEDS.items():
        if name in given and not any(getattr(options, mode) for mode in modes.split()):
            raise ConsoleError(f"{name} needs --{' or --'.join(modes.split())}.")
    if options.database and options.rdb:
        from hashslot.formats.addresses import explain_unused_database

        options.warnings.append(explain_unused_database(options.database))
    if options.command and (chosen := given.intersection(_MODES_WITHOUT_COMMAND)):
        raise ConsoleError(f"{min(chosen)} takes no command, but {options.command[0]!r} was given.")
    if not (options.command or options.script) and (unused := given & {"-r", "-x", "-X", "--quoted-input"}):
        raise ConsoleError(f"{min(unused)} needs a command.")
    if not options.tls and (unused := given & {"--cacert", "--cacertdir", "--cert", "--key", "--sni", "--insecure"}):
        raise ConsoleError(f"{min(unused)} needs --tls or a rediss:// URL.")


def format_options_help() -> str:
    """Return the sections of the help that list the options."""
    lines = []
    for section, rows in OPTIONS.items():
        lines += ["", f"{section}:", *(f"  {names:33} {text}" for names, _, _, text in rows)]
    return "\n".join(lines)


def encode_arguments(arguments: Sequence[str]) -> list[bytes]:
    """Return the bytes that the shell has passed as `arguments`. On Windows, which passes text, that is UTF-8."""
    return [os.fsencode(argument) for argument in arguments]
