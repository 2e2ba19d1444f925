"""What versions of Redis have added to a command. `changes=` declares it beside the handler, and `emulation.py` applies it.

    changes=(NewOptions("7.4.0", "NOVALUES"),)

`since` is the first Redis version that has the change, or `NOT_IN_REDIS`. Changes up to Redis 6.2 need no declaration.
Valkey has the changes up to Redis 7.2. For a later one that it has, `since` is `Releases(...)` or `only_in_valkey(...)`.
"""

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from hashslot.node.base.version import Since
from hashslot.node.protocol.errors import SYNTAX
from hashslot.node.protocol.resp import Reply
from hashslot.node.text.syntax_matching import Matches


class NewOptions(Struct, frozen=True):
    """The space-separated `tokens` of the syntax line are new.

    `error` is an older server's reply to them. It may contain `{option}` and `{subcommand}`, for those arguments as sent.
    `valkey_error` is that of an older Valkey, if it differs.
    """

    since: Since
    tokens: str
    error: str = SYNTAX
    valkey_error: str = ""


class NewUsage(Struct, frozen=True):
    """A value, or a combination of arguments, is new. `is_used` returns whether a request has it.

    Only requests that contain `marker` are tested, so that the others stay fast. A marker is an upper-case word, which is
    a whole argument, or else the end of an argument.
    """

    since: Since
    is_used: Callable[[Matches], bool]
    error: str = SYNTAX
    marker: str = ""


class NewRule(Struct, frozen=True):
    """The rules for the space-separated `tokens` have changed. Only the Python handler applies the old ones."""

    since: Since
    tokens: str


class NewArity(Struct, frozen=True):
    """The arity has changed from `before`."""

    since: Since
    before: int


class NewReply(Struct, frozen=True):
    """The reply has changed. `undo` converts it to that of the version before."""

    since: Since
    undo: Callable[[Any], Reply]


Change = NewOptions | NewUsage | NewRule | NewArity | NewReply


def declare_new_fields(since: Since, names: str) -> NewReply:
    """Declare that the release `since` added the space-separated fields `names` to a command's reply.

    For an older version, the returned `NewReply` removes these fields from the reply's maps, at any depth.
    """
    fields = frozenset(names.encode().split())

    def omit_fields(reply: Reply) -> Reply:
        """Return `reply` without `fields` in any of its maps, at any depth."""
        if type(reply) is dict:
            return {name: omit_fields(value) for name, value in reply.items() if name not in fields}
        return [omit_fields(item) for item in reply] if type(reply) is list else reply

    return NewReply(since, omit_fields)
