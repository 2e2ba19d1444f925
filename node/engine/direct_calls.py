"""The Python handlers that the native dispatcher may call itself (`native/net/adapter.pxi`). No I/O.

A direct call skips the connection and the executor, which cost many times as much as a short handler. The dispatcher has
admitted the request by its own checks, and only synchronizes the state that the handler's kind can read or change.
"""

from enum import Enum

from hashslot.node.protocol.registry import Command, Flag


class DirectCall(Enum):
    """The state that the dispatcher must synchronize around a handler."""

    NEVER = "never"
    """It may close or take over a connection, or change the node's state, so the executor runs it."""
    DATA = "data"
    """It works on keys, if on anything, and may block on them. It is also called for tracked clients and on replicas."""
    PLAIN = "plain"
    """It reads no statistics, and changes nothing that the native engine must reload. It may return a `Deferred`."""
    REPORTING = "reporting"
    """The same, but it reads statistics."""
    CONNECTION = "connection"
    """It changes only its own client's state, and does not start anything that observes keys."""
    STATEFUL = "stateful"
    """It may read statistics, change its client's state or replace a database's tables."""


_NOT_DATA_GROUPS = frozenset(("cluster", "connection", "pubsub", "scripting", "server", "transactions"))
_NAMES = {
    DirectCall.NEVER: """
        migrate ft.create ft.alter ft.dropindex ft.drop ft.aliasadd ft.aliasupdate ft.aliasdel ft.synupdate
        ft._createifnx ft._alterifnx ft._dropindexifx ft._dropifx ft._aliasaddifnx ft._aliasdelifx
    """,
    DirectCall.DATA: "echo ping restore-asking time",
    DirectCall.PLAIN: """
        acl|whoami client|getname client|id client|maint_notifications client|no-evict client|setinfo client|setname
        config|get dbsize lastsave latency|latest memory|usage module|list role
        script|exists script|load slowlog|get slowlog|len wait waitaof
        command command|count command|docs command|getkeys command|getkeysandflags command|info command|list
        cluster|countkeysinslot cluster|getkeysinslot cluster|info cluster|keyslot cluster|myid cluster|myshardid
        cluster|nodes cluster|shards cluster|slots clusterscan
        pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub
    """,
    DirectCall.REPORTING: "info",
    DirectCall.CONNECTION: """
        auth client|capa client|info client|list client|no-touch client|reply hello readonly readwrite reset
    """,
    DirectCall.STATEFUL: "asking client|tracking flushall flushdb",
}
LISTED_COMMANDS = {name: kind for kind, names in _NAMES.items() for name in names.split()}

STORED_ARGUMENTS = {
    **dict.fromkeys(("getset", "set", "setnx"), (2, 2)),
    **dict.fromkeys(("psetex", "setex"), (3, 3)),
    **dict.fromkeys(("mset", "msetnx"), (2, 1 << 30)),
}
"""The first and the last position, in steps of two, of the strings that each of these commands stores. If one is very long,
the handler gets the `bytearray` that it was received in, and so stores it without a copy."""


def choose_direct_call(command: Command) -> DirectCall:
    """Return whether and how the native engine may call the Python handler of `command`, bypassing the executor.

    By default it may for ordinary data commands, and for no others. `LISTED_COMMANDS` has the exceptions.
    """
    is_data = command.group not in _NOT_DATA_GROUPS and Flag.ADMIN not in command.flags and not command.subcommands
    return LISTED_COMMANDS.get(command.name, DirectCall.DATA if is_data else DirectCall.NEVER)
