"""A target: the documented restrictions of a managed service, and the decision whether it refuses a request. No I/O.

Nodes and `hashslot plan` share that decision. `target_file.py` reads a target from its file.
"""

from collections.abc import Mapping, Sequence
from typing import Literal

from msgspec import Struct, field

_SCRIPT_COMMANDS = frozenset((b"eval", b"evalsha", b"eval_ro", b"evalsha_ro"))


class TargetSource(Struct, frozen=True):
    """Where an entry comes from: the vendor's own text or a report of users, its address, and the date of reading."""

    is_vendor: bool
    date: str
    address: str

    def __str__(self) -> str:
        """Return the citation for a service's restriction: its address, when it was read, and if users reported it."""
        return f"{self.address}, read on {self.date}" + ("" if self.is_vendor else ", reported by users")


class TargetEntry(Struct, frozen=True):
    """The origin of one fact about a target. A user's file need not name a `source`."""

    source: TargetSource | None


class Target(Struct, frozen=True):
    """The restrictions, default settings and topology of one service."""

    name: str
    path: str
    unavailable: Mapping[bytes, TargetEntry] = field(default_factory=dict)
    """The commands and subcommands by their full names in lower case, such as b"client|list"."""
    unavailable_in_multi: Mapping[bytes, TargetEntry] = field(default_factory=dict)
    unavailable_while_watching: Mapping[bytes, TargetEntry] = field(default_factory=dict)
    available: Mapping[bytes, TargetEntry] = field(default_factory=dict)
    """The commands that the service has even if the emulated version lacks them."""
    settings: Mapping[str, Sequence[Sequence[str]]] = field(default_factory=dict)
    """For each default setting, the arguments of its lines. Some, such as those of `save`, add up."""
    max_arguments: int | None = None
    """The limit on a request's arguments, which does not count the command's name."""
    scripts_need_keys: bool = False
    scripts_single_slot: bool = False
    """Whether a script may use only one slot, even if it declares no flags and the node serves the others."""
    watch_single_slot: bool = False
    """Whether a connection's watched keys and the keys of its next transaction must share one slot."""
    max_watched_keys: int | None = None
    cluster_only: bool = False
    shards: int | None = None
    tls: bool = False
    entries: Mapping[str, TargetEntry] = field(default_factory=dict)
    """The origin of each directive with one value, such as "max-arguments"."""


class Refusal(Struct, frozen=True):
    """Why a target refuses a request."""

    kind: Literal["command", "subcommand", "in-multi", "too-many-arguments", "script-without-keys"]
    command: str
    """The name of what is refused, such as "KEYS" or "CLIENT LIST"."""
    reason: str
    """A sentence without its full stop, such as "KEYS is not available on elasticache-serverless"."""
    source: TargetSource | None


def find_refusal(
    target: Target, args: Sequence[bytes], *, in_multi: bool = False, in_script: bool = False
) -> Refusal | None:
    """Return why the managed Redis service `target` would refuse the request `args`, or None if it would not.

    `in_multi` says that it would be queued in a transaction. `in_script` says that a script calls it, so that the limit on
    a request's arguments does not apply.
    """
    name = args[0].lower()
    full_name = b"%b|%b" % (name, args[1][:64].lower()) if len(args) > 1 else name
    for candidate in (name, full_name):
        if entry := target.unavailable.get(candidate):
            command = _format_name(candidate)
            reason = f"{command} is not available on {target.name}"
            return Refusal("command" if candidate == name else "subcommand", command, reason, entry.source)
        if in_multi and (entry := target.unavailable_in_multi.get(candidate)):
            command = _format_name(candidate)
            return Refusal("in-multi", command, f"{command} is not allowed in a transaction on {target.name}", entry.source)
    if target.max_arguments is not None and len(args) - 1 > target.max_arguments and not in_script:
        reason = f"{target.name} accepts at most {target.max_arguments} arguments in a request"
        return Refusal("too-many-arguments", _format_name(name), reason, target.entries["max-arguments"].source)
    if target.scripts_need_keys and name in _SCRIPT_COMMANDS and len(args) > 2 and args[2] == b"0":
        reason = f"{target.name} does not run scripts without keys"
        return Refusal("script-without-keys", _format_name(name), reason, target.entries["scripts-need-keys"].source)
    return None


def _format_name(full_name: bytes) -> str:
    """Return a name such as b"client|list" as "CLIENT LIST"."""
    return full_name[:128].upper().replace(b"|", b" ").decode("utf-8", "replace")
