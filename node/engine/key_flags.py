"""What a request does with each of its keys. COMMAND GETKEYSANDFLAGS tells it, and a user's rights are about it."""

from __future__ import annotations

from hashslot.node.engine.registry import Args, Command, KeySpec

KeyUse = tuple[int, str]
"""Where a key stands in a request, and the flags of its key spec: "RW access update"."""


def find_keys_and_flags(command: Command, request: Args) -> list[KeyUse]:
    """All keys of a request; none when it is one that can only fail."""
    if command.find_keys is not None and any(spec.incomplete or spec.unknown for spec in command.keys):
        # The first spec tells of the first key, the last one of all others: SORT ... STORE writes to its second.
        flags = [spec.flags for spec in command.keys] or [""]
        return [(at, flags[-1 if number else 0]) for number, at in enumerate(command.find_keys(request))]
    uses: list[KeyUse] = []
    for spec in command.keys:
        places = spec.find_positions(request) if spec.flags != "not_key" else []  # Shard channels stand where keys do.
        if spec.count_at is not None and not places:
            return []
        uses += [(at, _resolve_variable_flags(spec, request)) for at in places]
    return uses


def _resolve_variable_flags(spec: KeySpec, request: Args) -> str:
    """What a request does with its keys, where that depends on its options: SET reads them only with GET."""
    if "variable_flags" not in spec.flags:
        return spec.flags
    if request[0].upper() == b"BITFIELD":
        return "RO access" if _is_read_only_bitfield(request) else "RW access update"
    if request[0].upper() == b"DELEX":
        return "RW delete" if len(request) > 2 else "RM delete"
    words = {arg.upper() for arg in request[3:]}
    if b"GET" in words:
        return "RW access update"
    return "RW update" if words & _COMPARISONS else "OW update"


_COMPARISONS = frozenset((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
_READ_ONLY_OPERATION_LENGTHS = {b"GET": 3, b"OVERFLOW": 2}
"""How long the operations of BITFIELD are that change nothing."""


def _is_read_only_bitfield(request: Args) -> bool:
    """Whether a BITFIELD changes nothing; what is no operation counts as one that does."""
    at = 2
    while at < len(request):
        at += _READ_ONLY_OPERATION_LENGTHS.get(request[at].upper(), len(request))
    return at == len(request)
