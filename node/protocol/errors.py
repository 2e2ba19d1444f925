"""Error replies shared by several commands, with Redis's exact texts (see the shared objects in `server.c`)."""

from hashslot.node.base.system_errors import describe_missing_package
from hashslot.node.protocol.output_labels import Reveals

WRONG_TYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"
SYNTAX = "ERR syntax error"
NOT_AN_INTEGER = "ERR value is not an integer or out of range"
NOT_A_FLOAT = "ERR value is not a valid float"
NO_SUCH_KEY = "ERR no such key"
OUT_OF_RANGE = "ERR index out of range"
OVERFLOW = "ERR increment or decrement would overflow"
STRING_TOO_LONG = "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
BUSY_KEY = "BUSYKEY Target key name already exists."
NO_AUTH = "NOAUTH Authentication required."
WRONG_PASS = "WRONGPASS invalid username-password pair or user is disabled."
READ_ONLY = "READONLY You can't write against a read only replica."
LOADING = "LOADING Redis is loading the dataset in memory"
MASTER_DOWN = "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."
OUT_OF_MEMORY = "OOM command not allowed when used memory > 'maxmemory'."
COMMIT_OVERDUE = "CLUSTERDOWN This primary cannot commit an earlier write, and may be partitioned. Retry later."
FAILOVER_OVERDUE = "CLUSTERDOWN A manual failover has paused writes, and has not ended yet. Retry later."
USERS_UNCONFIRMED = (
    "CLUSTERDOWN This node has not reached a majority since it started, so its users may be outdated. Retry later, or log "
    "in as the default user or the masteruser."
)
NO_REPLICAS = "NOREPLICAS Not enough good replicas to write."
SAVE_FAILED = (
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may "
    "modify the data set are disabled, because this instance is configured to report errors during writes if RDB "
    "snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error."
)
AOF_DISABLED = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."
CROSS_SLOT = "CROSSSLOT Keys in request don't hash to the same slot"
NOT_CLUSTERED = "ERR This instance has cluster support disabled"
INVALID_DB = "ERR DB index is out of range"
ONLY_SUBSCRIBING = (
    "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
)
WRONG_ARITY = "ERR wrong number of arguments for '{}' command"
CLIENT_GONE = "ERR No such client"

ROUTING_CODES = frozenset(("MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "CROSSSLOT", "REDIRECT"))
"""The error codes that say where or when a request can be served. Client libraries act on them."""


class CommandError(Exception):
    """Raised by a handler to send an error reply.

    The text is the reply without the leading "-": an upper-case code, a space and a message. Line breaks become spaces
    when it is encoded, because an error reply is a single line.
    """

    reveals = Reveals.WRITE
    """The most that the error reveals about the data. Only `make_refusal` lowers it."""

    @property
    def text(self) -> str:
        """The error message for the client, such as "ERR syntax error".

        It is read from `args[0]`, because a constructor in Python would double the cost of raising the error.
        """
        text: str = self.args[0]
        return text

    @property
    def code(self) -> str:
        """The error code (the first word), by which INFO errorstats counts."""
        return self.text.partition(" ")[0]


class InjectedError(CommandError):
    """An error that a test has asked for (REHEARSE). The client gets exactly this text, even for EXEC."""


class MissingDatabaseError(CommandError):
    """A command from a primary, an AOF or a slot import names a database that this node lacks.

    The later commands depend on it, so none of them may be applied.
    """


class ProtocolError(Exception):
    """The client sent bytes that are not a valid request.

    It gets Redis's "Protocol error: ..." reply and is disconnected.
    """

    def __init__(self, text: str) -> None:
        """Create the error for a malformed request. The client's reply is "ERR Protocol error: " followed by `text`."""
        super().__init__(text)
        self.text = "ERR Protocol error: " + text


class UnexpectedTlsError(ProtocolError):
    """The client started a TLS handshake on a plain-text port."""

    def __init__(self) -> None:
        """Create the protocol error for a client that started a TLS handshake on a plain-text port."""
        super().__init__("TLS handshake on a plain-text port; connect to tls-port instead")


def make_refusal(text: str) -> CommandError:
    """Return a CommandError with `text` for a request that was refused before it ran.

    In synchronous mode such an error need not wait for a commit, except ASK and TRYAGAIN, which show whether keys exist.
    """
    error = CommandError(text)
    error.reveals = Reveals.READ if error.code in ("ASK", "TRYAGAIN") else Reveals.NOTHING
    return error


def arity_error(name: str) -> CommandError:
    """Return the "wrong number of arguments" error. `name` is the full lower-case command name, such as "client|kill"."""
    return CommandError(WRONG_ARITY.format(name))


def make_internal_error(error: BaseException) -> CommandError:
    """Return the reply to a command that has raised the unexpected `error`. If a package is missing, the reply names it."""
    if problem := describe_missing_package(error):
        return CommandError(f"ERR {problem} in this node's Python environment")
    return CommandError("ERR internal error, see the log of this node")
