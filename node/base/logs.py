"""Logging in the formats of Redis and Valkey, so that tools that parse their logs also parse ours.

The formats are `pid:role date time level text` (legacy), logfmt and JSON. Performs I/O: the log file and syslog.
"""

import faulthandler
import json
import logging
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime

log = logging.getLogger("hashslot")

_LEVEL_MARKS = {logging.DEBUG: ".", logging.INFO: "-", 25: "*", logging.WARNING: "#", logging.ERROR: "#"}

NOTICE = 25
"""Redis's "notice" level, between INFO ("verbose" in redis.conf) and WARNING."""

VERBOSITY = {
    "debug": logging.DEBUG,
    "verbose": logging.INFO,
    "notice": NOTICE,
    "warning": logging.WARNING,
    "nothing": logging.CRITICAL + 1,
}


SYSTEM_LOGS = ("/dev/log", "/var/run/syslog")

_LEVEL_NAMES = {logging.DEBUG: "debug", logging.INFO: "info", NOTICE: "notice"}
_ROLES = {"M": "primary", "S": "replica"}


class _RedisLogFormatter(logging.Formatter):
    """Formats records according to `log-format` and `log-timestamp-format`. `role` returns "M" (primary)
    or "S" (replica).
    """

    def __init__(self, role: Callable[[], str]) -> None:
        """Create a formatter for Redis-style log lines. `role` returns the node's current role: "M" or "S" (replica)."""
        super().__init__()
        self._role = role
        self.log_format = self.timestamp_format = "legacy"

    def format(self, record: logging.LogRecord) -> str:
        """Return `record` as a log line according to `log-format`: Redis's `pid:role time level text`, logfmt or JSON."""
        text = record.getMessage()
        if record.exc_info:
            text += "\n" + self.formatException(record.exc_info)
        role, timestamp = self._role(), self._format_timestamp(record.created)
        if self.log_format == "legacy":
            return f"{os.getpid()}:{role} {timestamp} {_LEVEL_MARKS.get(record.levelno, '#')} {text}"
        fields = {
            "pid": os.getpid(),
            "role": _ROLES[role],
            "timestamp": timestamp,
            "level": _LEVEL_NAMES.get(record.levelno, "warning"),
            "message": text,
        }
        if self.log_format == "json":
            return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))
        quoted = {"timestamp", "message"}
        return " ".join(
            f"{name}={json.dumps(value, ensure_ascii=False) if name in quoted else value}" for name, value in fields.items()
        )

    def _format_timestamp(self, seconds: float) -> str:
        """Format the Unix time `seconds` according to `log-timestamp-format`."""
        if self.timestamp_format == "milliseconds":
            return str(int(seconds * 1000))
        now = datetime.fromtimestamp(seconds).astimezone()
        if self.timestamp_format == "iso8601":
            return now.isoformat(timespec="milliseconds")
        return f"{now:%d %b %Y %H:%M:%S}.{now.microsecond // 1000:03d}"


class _LossyHandler(logging.Handler):
    """Drops a line that cannot be written, as Redis does. `logging` would print a traceback for each."""

    def handleError(self, record: logging.LogRecord) -> None:
        """Report an exception raised while logging `record`, but ignore an OSError, such as that of a closed pipe."""
        if not isinstance(sys.exception(), OSError):
            super().handleError(record)


class _OutputHandler(_LossyHandler, logging.StreamHandler):  # type: ignore[type-arg]
    """Writes the log to standard output."""

    def flush(self) -> None:
        """Write the buffered lines, if that is possible now. At exit, `logging` skips `close` if this raises an error."""
        with suppress(OSError):
            super().flush()

    def close(self) -> None:
        """Drop the lines that could not be written. Python would fail to flush them, and exit with status 120."""
        try:
            super().flush()
        except OSError:
            with open(os.devnull, "wb") as null:
                os.dup2(null.fileno(), self.stream.fileno())
        super().close()


class _ReopeningFileHandler(_LossyHandler, logging.FileHandler):
    """Appends each line to whichever file has the log's path by then, as Redis does, so that rotation needs no signal.

    Unlike the standard `WatchedFileHandler`, it keeps the old file if it cannot open a new one, follows CONFIG SET dir, and
    keeps its file descriptor, which `faulthandler` also writes to.
    """

    def __init__(self, path: str) -> None:
        """Open the log file at `path`, which may be relative to the working directory.

        Raises: OSError if it cannot be opened.
        """
        super().__init__(path, encoding="utf-8")
        self._path = path

    def emit(self, record: logging.LogRecord) -> None:
        """Write `record`, after switching to a new file if the open one has been renamed or deleted."""
        if self.stream is not None and not self._is_at_path(self.stream.fileno()):
            with suppress(OSError), open(self._path, "ab") as new:
                os.dup2(new.fileno(), self.stream.fileno(), inheritable=False)
        super().emit(record)

    def _is_at_path(self, descriptor: int) -> bool:
        """Return whether the log's path still names the file that is open as `descriptor`."""
        try:
            return os.path.samestat(os.stat(self._path), os.fstat(descriptor))
        except OSError:
            return False


def set_up(logfile: str, level: str, role: Callable[[], str], syslog: tuple[str, str] | None = None) -> None:
    """Configure the "hashslot" logger to write messages of `level` and above to `logfile`, or to stdout if that is "".

    `role` returns "M" for a primary and "S" for a replica. `syslog` is an `(ident, facility)` pair that also enables
    syslog.

    Raises: OSError if the file cannot be opened.
    """
    logging.addLevelName(NOTICE, "NOTICE")
    handler: logging.Handler = _ReopeningFileHandler(logfile) if logfile else _OutputHandler(sys.stdout)
    handler.setFormatter(_RedisLogFormatter(role))
    for old in list(log.handlers):
        log.removeHandler(old)
    log.addHandler(handler)
    if syslog is not None:
        log.addHandler(_make_syslog_handler(*syslog))
    log.propagate = False
    set_level(level)


def _make_syslog_handler(name: str, facility: str) -> logging.Handler:
    """Return a logging handler that writes to the syslog `facility`, tagging each message with `name` and the PID.

    It uses the local syslog socket of Linux or macOS, or else UDP port 514 on localhost.
    """
    from logging.handlers import SysLogHandler

    class SystemLog(_LossyHandler, SysLogHandler):
        def mapPriority(self, levelName: str) -> str:
            """Return the syslog priority name for the logging level `levelName`, adding support for Redis's NOTICE level."""
            return "notice" if levelName == "NOTICE" else super().mapPriority(levelName)

    address = next((path for path in SYSTEM_LOGS if os.path.exists(path)), ("localhost", 514))
    handler = SystemLog(address, SysLogHandler.facility_names[facility])
    handler.setFormatter(logging.Formatter(f"{name}[{os.getpid()}]: %(message)s"))
    return handler


def set_crash_logging(enabled: bool) -> None:
    """Enable or disable writing every thread's stack to the log when the process crashes (`crash-log-enabled`)."""
    faulthandler.disable()
    for handler in log.handlers:
        if enabled and isinstance(handler, logging.StreamHandler):
            faulthandler.enable(handler.stream)


def set_format(log_format: str, timestamp_format: str) -> None:
    """Apply `log-format` and `log-timestamp-format` to subsequent log lines."""
    for handler in log.handlers:
        if isinstance(handler.formatter, _RedisLogFormatter):
            handler.formatter.log_format, handler.formatter.timestamp_format = log_format, timestamp_format


def set_level(level: str) -> None:
    """Set the minimum log level: debug, verbose, notice, warning or nothing."""
    log.setLevel(VERBOSITY[level])
