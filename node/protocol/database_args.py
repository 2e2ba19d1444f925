"""Find the arguments of a request that are database numbers."""

from collections.abc import Sequence

from hashslot.node.protocol.registry import Args

DATABASE_COMMANDS = frozenset(("select", "move", "swapdb", "copy"))
"""The commands that can name a database of the node that runs them."""


def find_database_args(name: str, args: Args) -> Sequence[int]:
    """Return the positions of the database numbers in `args`, a request of the command `name` with a valid arity."""
    if name == "select":
        return (1,)
    if name == "move":
        return (2,)
    if name == "swapdb":
        return (1, 2)
    return [index + 1 for index in range(3, len(args) - 1) if args[index].upper() == b"DB"] if name == "copy" else ()
