"""How a request accesses each of its keys, for COMMAND GETKEYSANDFLAGS and ACL checks."""

from hashslot.node.protocol.registry import Args, Command, KeySpec

KeyUse = tuple[int, str]
"""A key's position in the request and its access flags, such as "RW access update"."""


def find_keys_and_flags(command: Command, request: Args) -> list[KeyUse]:
    """Return (index in `request`, access flags such as "RW access update") for each key of the request.

    The list is empty if the request's `numkeys` argument is invalid.
    """
    if command.find_keys is not None:
        # The first spec describes the first key, and the last spec all others: SORT ... STORE writes its second key.
        flags = [spec.flags for spec in command.keys] or [""]
        return [(index, flags[-1 if number else 0]) for number, index in enumerate(command.find_key_positions(request))]
    uses: list[KeyUse] = []
    for spec in command.keys:
        positions = spec.find_positions(request) if spec.flags != "not_key" else []  # "not_key" marks shard channels.
        if spec.count_at is not None and not positions:
            return []
        uses += [(index, _resolve_variable_flags(spec, request)) for index in positions]
    return uses


def _resolve_variable_flags(spec: KeySpec, request: Args) -> str:
    """Return the key access flags of `spec` for this `request`, such as "RW access update".

    For SET, BITFIELD and DELEX they depend on the options: SET, for example, reads the key only with GET.
    """
    if "variable_flags" not in spec.flags:
        return spec.flags
    if request[0].upper() == b"BITFIELD":
        return "RO access" if _is_read_only_bitfield(request) else "RW access update"
    if request[0].upper() == b"DELEX":
        return "RW delete" if len(request) > 2 else "RM delete"
    options = {arg.upper() for arg in request[3:]}
    if b"GET" in options:
        return "RW access update"
    return "RW update" if options & _COMPARISONS else "OW update"


_COMPARISONS = frozenset((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
_READ_ONLY_OPERATION_LENGTHS = {b"GET": 3, b"OVERFLOW": 2}
"""The number of arguments in each BITFIELD operation that modifies nothing."""


def _is_read_only_bitfield(request: Args) -> bool:
    """Return whether a BITFIELD request modifies nothing. An unknown operation counts as a write."""
    index = 2
    while index < len(request):
        index += _READ_ONLY_OPERATION_LENGTHS.get(request[index].upper(), len(request))
    return index == len(request)
