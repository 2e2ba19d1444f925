"""Log lines in the shapes of Redis and Valkey, so that what reads their logs reads ours: `pid:role date time level text`, or
the same as logfmt or JSON."""

from __future__ import annotations

import faulthandler
import json
import logging
import os
import sys
from collections.abc import Callable
from datetime import datetime

_LEVEL_MARKS = {logging.DEBUG: ".", logging.INFO: "-", 25: "*", logging.WARNING: "#", logging.ERROR: "#"}

NOTICE = 25
"""Between INFO ("verbose" in redis.conf) and WARNING: what Redis calls notice."""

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
    """form, stamps: as `log-format` and `log-timestamp-format` say."""

    def __init__(self, role: Callable[[], str]) -> None:
        super().__init__()
        self._role = role
        self.log_format = self.timestamp_format = "legacy"

    def format(self, record: logging.LogRecord) -> str:
        text = record.getMessage()
        if record.exc_info:
            text += "\n" + self.formatException(record.exc_info)
        role, stamp = self._role(), self._format_timestamp(record.created)
        if self.log_format == "legacy":
            return f"{os.getpid()}:{role} {stamp} {_LEVEL_MARKS.get(record.levelno, '#')} {text}"
        facts = {
            "pid": os.getpid(),
            "role": _ROLES[role],
            "timestamp": stamp,
            "level": _LEVEL_NAMES.get(record.levelno, "warning"),
            "message": text,
        }
        if self.log_format == "json":
            return json.dumps(facts, ensure_ascii=False, separators=(",", ":"))
        quoted = {"timestamp", "message"}
        return " ".join(
            f"{name}={json.dumps(fact, ensure_ascii=False) if name in quoted else fact}" for name, fact in facts.items()
        )

    def _format_timestamp(self, seconds: float) -> str:
        if self.timestamp_format == "milliseconds":
            return str(int(seconds * 1000))
        now = datetime.fromtimestamp(seconds).astimezone()
        if self.timestamp_format == "iso8601":
            return now.isoformat(timespec="milliseconds")
        return f"{now:%d %b %Y %H:%M:%S}.{now.microsecond // 1000:03d}"


def set_up(logfile: str, level: str, role: Callable[[], str], system: tuple[str, str] | None = None) -> None:
    """Log to `logfile`, or to standard output when that is "". `role` gives M for a primary, S for a replica.

    system: name and facility for the system's log, to log there too. OSError when the file can not be opened.
    """
    logging.addLevelName(NOTICE, "NOTICE")
    handler: logging.Handler = (
        logging.FileHandler(logfile, encoding="utf-8") if logfile else logging.StreamHandler(sys.stdout)
    )
    handler.setFormatter(_RedisLogFormatter(role))
    log = logging.getLogger("hashslot")
    for old in list(log.handlers):
        log.removeHandler(old)
    log.addHandler(handler)
    if system is not None:
        log.addHandler(_make_syslog_handler(*system))
    log.propagate = False
    set_level(level)


def _make_syslog_handler(name: str, facility: str) -> logging.Handler:
    """The system's log, as it is on Linux and macOS; elsewhere nothing hears it."""
    from logging.handlers import SysLogHandler

    class SystemLog(SysLogHandler):
        def mapPriority(self, levelName: str) -> str:
            return "notice" if levelName == "NOTICE" else super().mapPriority(levelName)

    address = next((path for path in SYSTEM_LOGS if os.path.exists(path)), ("localhost", 514))
    handler = SystemLog(address, SysLogHandler.facility_names[facility])
    handler.setFormatter(logging.Formatter(f"{name}[{os.getpid()}]: %(message)s"))
    return handler


def set_crash_logging(enabled: bool) -> None:
    """Let the log have the stack of every thread when the process crashes, or not: `crash-log-enabled`."""
    faulthandler.disable()
    for handler in logging.getLogger("hashslot").handlers:
        if enabled and isinstance(handler, logging.StreamHandler):
            faulthandler.enable(handler.stream)


def set_format(form: str, stamps: str) -> None:
    """Write lines in this form from here on: `log-format` and `log-timestamp-format`."""
    for handler in logging.getLogger("hashslot").handlers:
        if isinstance(handler.formatter, _RedisLogFormatter):
            handler.formatter.log_format, handler.formatter.timestamp_format = form, stamps


def set_level(level: str) -> None:
    """Log from this level on: debug, verbose, notice, warning, nothing."""
    logging.getLogger("hashslot").setLevel(VERBOSITY[level])
