"""Format and parse nodes.conf, the file in which a node persists its cluster configuration.

The format is Redis's (7.0 without the auxiliary fields; 7.2 and Valkey 9 with them), so a data directory can move
between those servers and hashslot. A node that starts from a damaged file can lose a slot or vote twice in one epoch,
so parsing is stricter than in Redis, and errors give the line and the reason. Only the end of the file may be missing,
as happens after manual edits; the node then votes in no epoch that it knows of. The caller is responsible for writing
the file atomically.
"""

import re
from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache

from msgspec import Struct, field

from hashslot.cluster.catalog import Stamp
from hashslot.cluster.discarded_keys import KeyCustody
from hashslot.cluster.slotmap import SlotGrant, bits_to_slots, ranges_to_bits
from hashslot.cluster.slots import SlotRange, bitmap_to_ranges, bits_to_ranges, format_range, ranges_to_bitmap
from hashslot.cluster.startup.saved_state import SavedNode, SavedState, SavedSync, SavedVote
from hashslot.cluster.views import FLAG_NAMES, format_flags, format_open_slots
from hashslot.gossip.fields import clean_nodename, is_hostname, is_ip, is_ip_of_version
from hashslot.gossip.handover_status import MAX_NUMBER, Record, sort_records
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, ClientAddress, NodeId, ShardId, is_id
from hashslot.gossip.login import LoginLevel
from hashslot.gossip.members import HANDSHAKE, MYSELF
from hashslot.gossip.messages import SLOT_COUNT, NodeFlag
from hashslot.gossip.sync_status import NO_BALLOT, NO_VOTER_LIST, Ballot, Position, ShardRecord, VoterList, are_valid_voters

_FLAGS_BY_NAME = {name: flag for flag, name in FLAG_NAMES} | {"noflags": NodeFlag.NONE}
_NUMBER = re.compile(r"[0-9]{1,20}", re.ASCII)
_SLOTS = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?", re.ASCII)
_OPEN_SLOT = re.compile(r"\[([0-9]{1,5})-([<>])-([0-9a-f]{40})\]", re.ASCII)
_LABEL = re.compile(rb",(?:nodename|availability-zone)=[^\0- ,]*")
"""The auxiliary fields whose values need not be ASCII."""
_HANDOVERS = "handovers"
_PENDING = "pendingHandovers"
_IMPORTS = "mirrored"
_OLD_IMPORTS = "receiving"
"""In hashslot 0.3, a target listed its own imports under this name. Its `granted`, `accepted` and `taken` are ignored."""
_UNCLAIMED = "unclaimed"
_HINTED = "hinted"
_VOTES = "votes"
_SYNC = "sync"
_CATALOG = "catalog"
_DISPOSABLE = "disposable"
_ORPHANED = "orphanedShard"
_BUS_LOGIN = "busLogin"
_INHERITED = "inheritedEpochs"
_HEIR = "heir"
_LEASE = "leaseMs"
_OVERLAP = "mayOverlapLease"
_VOTERS = "voters"
_BALLOT = "voterBallot"
_POSITIONS = "positions"
_STORAGE = "storage"
_OTHER_STORAGE = "otherStorage"
_SYNC_EPOCH_MAX = 2**63 - 1
_EPOCH_MAX = 2**64 - 1
_TIME_MS_MAX = 2**63 - 1
_MIN_FIELDS = 8


class NodesConfError(ValueError):
    """nodes.conf is invalid. `line` is 1-based, or 0 if the problem concerns the file as a whole."""

    def __init__(self, line: int, reason: str) -> None:
        """Create the error with the message "nodes.conf line N: `reason`". A `line` of 0 stands for the whole file."""
        super().__init__(f"nodes.conf line {line}: {reason}" if line else f"nodes.conf: {reason}")
        self.line = line
        self.reason = reason


class _LineError(ValueError):
    """One line is invalid. `parse_nodes_conf` adds the line number."""


# Formatting -----------------------------------------------------------------------------------------------------------


def format_nodes_conf(state: SavedState, *, tls_cluster: bool = False) -> bytes:
    """Return the content of nodes.conf for `state`. Nodes in handshake are omitted, as they have no permanent ID yet.

    If `tls_cluster` is true, each address's main port is its TLS port and the secondary port is plain, not the reverse.
    """
    port_name = "tcp-port" if tls_cluster else "tls-port"
    open_slots = "".join([f" {mark}" for mark in format_open_slots(state.migrating, state.importing)])
    lines = [
        _format_node(node, port_name) + (open_slots if int(node.flags) & MYSELF else "")
        for node in state.nodes
        if not int(node.flags) & HANDSHAKE
    ]
    lines.append(
        f"vars currentEpoch {state.current_epoch} lastVoteEpoch {state.last_vote_epoch}{_format_extra_vars(state)}\n"
    )
    return "\n".join(lines).encode()


def _format_extra_vars(state: SavedState) -> str:
    """Return hashslot's own ` name value` pairs for the `vars` line of nodes.conf, or "" if there are none.

    `SavedState` describes what they record. Redis and Valkey skip variables that they do not know.
    """
    variables = {
        _HANDOVERS: _format_records(state.handovers),
        _PENDING: _format_records(state.pending_handovers),
        _IMPORTS: map(_format_grant, state.imports),
        _UNCLAIMED: [_format_ranges(bits_to_ranges(state.unclaimed))],
        _HINTED: [_format_ranges(bits_to_ranges(state.hinted))],
        _VOTES: [f"{primary}:{vote.candidate}:{vote.epoch}" for primary, vote in state.votes.items()],
        **({} if state.sync is None else _format_sync(state.sync)),
        _STORAGE: state.storage.split()[:1],
        _OTHER_STORAGE: state.storage.split()[1:],
        _CATALOG: [":".join(map(str, state.catalog_stamp or ()))],
        _DISPOSABLE: [_format_ranges(bits_to_ranges(state.custody.disposable))],
        _ORPHANED: [state.custody.orphaned_shard],
        _BUS_LOGIN: [str(state.bus_login.value)] if state.bus_login else [],
    }
    return "".join(f" {name} {text}" for name, texts in variables.items() if (text := ";".join(texts)))


def _format_sync(sync: SavedSync) -> dict[str, list[str]]:
    """Return the nodes.conf variables for synchronous replication, each with the list of its formatted values.

    The values of the variable `_SYNC` are `held:won:established`, followed by `shard:accepted:promised` for each record.
    """
    records = [f"{record.shard}:{record.accepted}:{record.promised}" for record in sync.records]
    ballot = sync.ballot
    return {
        _SYNC: [f"{sync.held}:{sync.won}:{int(sync.is_established)}", *records],
        _INHERITED: [f"{record.shard}:{record.inherited}" for record in sync.records if record.inherited],
        _HEIR: [sync.heir],
        _LEASE: [str(sync.honoured_lease_ms)] if sync.honoured_lease_ms else [],
        _OVERLAP: ["1"] if sync.may_overlap_lease else [],
        _VOTERS: [_format_voters(sync.voters)] if sync.voters.number else [],
        _BALLOT: [f"{ballot.promised}:{ballot.accepted}:{_format_voters(ballot.proposal)}"] if ballot.promised else [],
        _POSITIONS: [f"{node}:{each.shard}:{each.epoch}:{each.offset}" for node, each in sync.positions.items()],
    }


def _format_voters(voters: VoterList) -> str:
    """Format a list of voters as `generation:number:shard,shard`."""
    return f"{voters.generation}:{voters.number}:{','.join(voters.shards)}"


@lru_cache(maxsize=2)
def _format_records(records: tuple[Record, ...]) -> list[str]:
    """Format handover `records` as `shard:0-99=2,100=5` for each shard. Cached, because most saves change none."""
    runs: dict[str, list[str]] = {}
    for first, last, number, shard in records:
        runs.setdefault(shard, []).append(f"{format_range((first, last))}={number}")
    return [f"{shard}:{','.join(texts)}" for shard, texts in runs.items()]


def _format_grant(grant: SlotGrant) -> str:
    """Format the slots of an atomic migration as `job:peer:ranges` for nodes.conf."""
    return f"{grant.job}:{grant.peer}:{_format_ranges(grant.ranges)}"


def _format_ranges(ranges: Iterable[SlotRange]) -> str:
    """Format slot ranges as a comma-separated list, such as `0-5,9`."""
    return ",".join(map(format_range, ranges))


@lru_cache(maxsize=256)
def _format_node(node: SavedNode, port_name: str) -> str:
    """Return the nodes.conf line for `node`, without open slots. Cached, because a save changes few lines.

    `port_name` is "tls-port" or "tcp-port": the name of the field that holds the node's secondary client port.
    """
    fields = [
        node.id,
        _format_long_address(node, port_name),
        format_flags(node.flags),
        node.primary or "-",
        str(node.ping_sent_ms),
        str(node.pong_received_ms),
        str(node.config_epoch),
        "connected" if node.connected else "disconnected",
    ]
    if slots := _format_slot_bitmap(node.slots):
        fields.append(slots)
    return " ".join(fields)


@lru_cache(maxsize=1024)
def _format_slot_bitmap(slots: bytes) -> str:
    """Format a slot bitmap as space-separated ranges.

    Cached, because a large cluster usually rewrites the file when one member has changed and the others have kept their
    slots.
    """
    return " ".join([format_range(slot_range) for slot_range in bitmap_to_ranges(slots)])


def _format_long_address(node: SavedNode, port_name: str) -> str:
    """Return the nodes.conf address field of `node`: `ip:port@busport,hostname,name=value...`.

    `port_name` is "tls-port" or "tcp-port": the field under which the node's other client port is written.
    """
    # Like Redis, write the comma for an empty hostname too. Redis reads the auxiliary fields in any order.
    address = f"{node.address.ip}:{node.address.port}@{node.address.bus_port}"
    fields = [address, node.hostname or ""]
    # Only Valkey knows these fields (the addresses since 8.1, the ports since 9.0). Other servers would reject the
    # file, so they are written only when set.
    client_address = node.client_address
    client_fields = {
        "client-tls-port": client_address.tls_port,
        "client-tcp-port": client_address.port,
        "client-ipv6": client_address.ipv6,
        "client-ipv4": client_address.ipv4,
    }
    fields += [f"{name}={value}" for name, value in client_fields.items() if value]
    fields.append(f"{port_name}={node.address.secondary_port}")
    if node.human_nodename:
        fields.append(f"nodename={node.human_nodename}")
    if node.shard_id:
        fields.append(f"shard-id={node.shard_id}")
    return ",".join(fields)


# Parsing --------------------------------------------------------------------------------------------------------------


class _ParsedNodesConf(Struct):
    """What has been parsed so far. `lines` maps each node to its line number, and `owned` maps it to its slots as bits."""

    nodes: dict[NodeId, SavedNode] = field(default_factory=dict)
    lines: dict[NodeId, int] = field(default_factory=dict)
    owned: dict[NodeId, int] = field(default_factory=dict)
    myself: NodeId | None = None
    migrating: dict[int, NodeId] = field(default_factory=dict)
    importing: dict[int, NodeId] = field(default_factory=dict)
    vars: tuple[int, int] | None = None
    handovers: tuple[Record, ...] = ()
    pending: tuple[Record, ...] = ()
    imports: tuple[SlotGrant, ...] = ()
    unclaimed: int = 0
    hinted: int = 0
    votes: dict[NodeId, SavedVote] = field(default_factory=dict)
    sync: SavedSync | None = None
    storage: str = ""
    catalog_stamp: Stamp | None = None
    custody: KeyCustody = field(default_factory=KeyCustody)
    bus_login: LoginLevel = LoginLevel.NONE


def parse_nodes_conf(data: bytes) -> SavedState:
    """Parse the content of nodes.conf.

    The caller must treat an empty file as a missing one: Redis and Valkey leave one behind if they die before the first
    write.

    Raises: NodesConfError if the file is not as hashslot, Redis or Valkey would write it, or if it contradicts itself:
        a slot with two owners, two `myself` nodes, or a primary or migration peer that is not in the file.
    """
    parsed = _ParsedNodesConf()
    complete = is_complete(data)
    for number, line in _iter_lines(data):
        if parsed.vars is not None:
            raise NodesConfError(number, "the vars line must be the last")
        fields = line.split()
        try:
            if fields[0] == "vars":
                _parse_vars(parsed, fields[1:])
            else:
                _parse_node(parsed, number, fields)
        except _LineError as error:
            raise NodesConfError(number, str(error)) from None
    if parsed.myself is None:
        raise NodesConfError(0, "no node is marked myself")
    _check_references(parsed)
    # As in Redis, the current epoch is at least as high as every config epoch.
    current, last_vote = parsed.vars or (0, 0)
    current = max(current, *(node.config_epoch for node in parsed.nodes.values()))
    return SavedState(
        nodes=tuple(parsed.nodes.values()),
        current_epoch=current,
        last_vote_epoch=last_vote if complete else current,
        migrating=parsed.migrating,
        importing=parsed.importing,
        handovers=parsed.handovers,
        pending_handovers=parsed.pending,
        imports=parsed.imports,
        unclaimed=parsed.unclaimed,
        hinted=parsed.hinted,
        votes=parsed.votes,
        sync=parsed.sync,
        storage=parsed.storage,
        catalog_stamp=parsed.catalog_stamp,
        custody=parsed.custody,
        bus_login=parsed.bus_login,
    )


def is_complete(data: bytes) -> bool:
    """Return whether `data`, the content of nodes.conf, is complete: it ends with a `vars` line and a newline.

    A truncated file can otherwise look valid.
    """
    return data.endswith(b"\n") and data.rstrip().rpartition(b"\n")[2].startswith(b"vars ")


def _iter_lines(data: bytes) -> Iterator[tuple[int, str]]:
    """Yield the number and text of each line that is not blank.

    Raises: NodesConfError if a line contains anything but printable ASCII outside its labels.
    """
    lines = data.removeprefix(BOM_UTF8).split(b"\n")
    for number, raw in enumerate(lines, 1):
        line = raw.removesuffix(b"\r")
        if any(byte < 0x20 or byte > 0x7E for byte in _LABEL.sub(b"", line)):
            raise NodesConfError(number, "contains bytes that are not printable ASCII, as in UTF-16 or with CR line endings")
        text = line.decode("ascii", "surrogateescape").strip()
        if text:
            yield number, text


def _parse_vars(parsed: _ParsedNodesConf, fields: list[str]) -> None:
    """Parse the name-value pairs of the `vars` line (epochs, votes and slot handovers), and store them in `parsed`.

    Raises: _LineError if a value is malformed, a name is repeated, or an epoch is missing.
    """
    if len(fields) % 2:
        raise _LineError("the vars line has a name without a value")
    values = dict(zip(fields[::2], fields[1::2], strict=True))
    if 2 * len(values) != len(fields):
        raise _LineError("the vars line has a name twice")
    epochs: list[int] = []
    for name in ("currentEpoch", "lastVoteEpoch"):
        if name not in values:
            raise _LineError(f"the vars line lacks {name}")
        epochs.append(_parse_number(values[name], name, _EPOCH_MAX))
    parsed.vars = epochs[0], epochs[1]
    parsed.sync = _parse_sync(values) if _SYNC in values else None
    parsed.storage = " ".join(values[name] for name in (_STORAGE, _OTHER_STORAGE) if name in values)
    if _CATALOG in values:
        version, _, checksum = values[_CATALOG].partition(":")
        parsed.catalog_stamp = _parse_number(version, _CATALOG, _EPOCH_MAX), _parse_number(checksum, _CATALOG, _EPOCH_MAX)
    disposable, parsed.unclaimed, parsed.hinted = (
        ranges_to_bits(map(_parse_range, values[name].split(","))) if name in values else 0
        for name in (_DISPOSABLE, _UNCLAIMED, _HINTED)
    )
    parsed.custody = KeyCustody(disposable, _parse_id(values[_ORPHANED], _ORPHANED) if _ORPHANED in values else "")
    parsed.bus_login = LoginLevel(_parse_number(values.get(_BUS_LOGIN, "0"), _BUS_LOGIN, LoginLevel.PASSWORD))
    parsed.handovers, parsed.pending = (_parse_records(values.get(name, "")) for name in (_HANDOVERS, _PENDING))
    imports = [text for name in (_IMPORTS, _OLD_IMPORTS) if name in values for text in values[name].split(";")]
    parsed.imports = tuple(map(_parse_grant, imports))
    for text in values[_VOTES].split(";") if _VOTES in values else ():
        parts = text.split(":")
        if len(parts) != 3:
            raise _LineError(f"a vote is not primary:replica:epoch: {text!r}")
        candidate = _parse_id(parts[1], "the candidate of a vote")
        primary = _parse_id(parts[0], "the primary of a vote")
        parsed.votes[primary] = SavedVote(candidate, _parse_number(parts[2], "the epoch of a vote", _EPOCH_MAX))


def _parse_sync(values: Mapping[str, str]) -> SavedSync:
    """Parse the variables of synchronous replication among the `values` of the `vars` line.

    Raises: _LineError if they are malformed.
    """
    text = values[_SYNC]
    heir = values.get(_HEIR, "")
    own, *others = parts = [part.split(":") for part in text.split(";")]
    if any(len(part) != 3 for part in parts):
        raise _LineError(f"the sync state is not a list of triples: {text!r}")
    held, won, is_established = (_parse_number(number, "a sync epoch", _SYNC_EPOCH_MAX) for number in own)
    inherited = dict(part.partition(":")[::2] for part in values.get(_INHERITED, "").split(";"))
    records = [
        ShardRecord(
            _parse_id(shard, "a shard"),
            *(_parse_number(epoch, "a sync epoch", _SYNC_EPOCH_MAX) for epoch in (*epochs, inherited.get(shard, "0"))),
        )
        for shard, *epochs in others
    ]
    lease_ms = _parse_number(values.get(_LEASE, "0"), _LEASE, _TIME_MS_MAX)
    voters = _parse_voters(values[_VOTERS].split(":")) if _VOTERS in values else NO_VOTER_LIST
    ballot = _parse_ballot(values[_BALLOT].split(":")) if _BALLOT in values else NO_BALLOT
    if not are_valid_voters(voters.shards, ballot):
        raise _LineError("the voters are not a sorted list of shard IDs, or their ballot contradicts itself")
    heir = heir and _parse_id(heir, "the heir")
    positions = dict(map(_parse_position, values[_POSITIONS].split(";"))) if _POSITIONS in values else {}
    may_overlap = _OVERLAP in values
    return SavedSync(held, won, bool(is_established), tuple(records), heir, lease_ms, voters, ballot, may_overlap, positions)


def _parse_position(text: str) -> tuple[NodeId, Position]:
    """Parse `node:shard:epoch:offset`, the position that a node has announced. Raises: _LineError if it is malformed."""
    parts = text.split(":")
    if len(parts) != 4:
        raise _LineError(f"a position is not node:shard:epoch:offset: {text!r}")
    node, shard = (_parse_id(part, "an ID in a position") for part in parts[:2])
    epoch, offset = (_parse_number(part, "a number in a position", _SYNC_EPOCH_MAX) for part in parts[2:])
    return node, Position(shard, epoch, offset)


def _parse_voters(parts: list[str]) -> VoterList:
    """Parse a saved voter list, `generation:number:shard,shard`, from its colon-separated `parts`.

    Raises: _LineError if it is malformed.
    """
    if len(parts) != 3:
        raise _LineError(f"a list of voters is not generation:number:shards: {':'.join(parts)!r}")
    generation, number = (_parse_number(part, "a number of the voters", _SYNC_EPOCH_MAX) for part in parts[:2])
    return VoterList(generation, number, tuple(parts[2].split(",")) if parts[2] else ())


def _parse_ballot(parts: list[str]) -> Ballot:
    """Parse two ballot numbers and a list of voters, split at their colons. Raises: _LineError if they are malformed."""
    proposal = _parse_voters(parts[2:])
    promised, accepted = (_parse_number(part, "a ballot number", _SYNC_EPOCH_MAX) for part in parts[:2])
    return Ballot(promised, accepted, proposal)


def _parse_records(text: str) -> tuple[Record, ...]:
    """Parse slot handover records from nodes.conf: `shard:0-99=2,100=5` for each shard, joined by semicolons.

    Raises: _LineError if they are malformed.
    """
    records = []
    for shard, _, runs in (part.partition(":") for part in text.split(";") if text):
        for slots, _, number in (run.partition("=") for run in runs.split(",")):
            records.append(Record(*_parse_range(slots), _parse_number(number, "a handover number", MAX_NUMBER), shard))
    try:
        return sort_records(records)
    except ValueError as error:
        raise _LineError(f"the handover numbers are invalid: {error}") from None


def _parse_grant(text: str) -> SlotGrant:
    """Parse `job:peer:ranges`, the saved form of an atomic migration.

    Raises: _LineError if it is malformed.
    """
    parts = text.split(":")
    if len(parts) != 3:
        raise _LineError(f"granted slots are not job:node:ranges: {text!r}")
    job = _parse_id(parts[0], "the job of granted slots")
    return SlotGrant(job, _parse_id(parts[1], "the peer of granted slots"), tuple(map(_parse_range, parts[2].split(","))))


def _parse_range(text: str) -> SlotRange:
    """Parse `5` or `5-9` into an inclusive slot range.

    Raises: _LineError if it is malformed or out of range.
    """
    match = _SLOTS.fullmatch(text)
    if not match:
        raise _LineError(f"{text!r} is neither a slot nor a range of slots")
    start, end = int(match[1]), int(match[2] or match[1])
    if not 0 <= start <= end < SLOT_COUNT:
        raise _LineError(f"{text!r} is not a range within 0-{SLOT_COUNT - 1}")
    return start, end


def _parse_node(parsed: _ParsedNodesConf, line: int, fields: list[str]) -> None:
    """Parse the `fields` of the node on line number `line`, and add the node to `parsed` unless it is in handshake.

    Raises: _LineError if a field is invalid or contradicts an earlier line.
    """
    if len(fields) < _MIN_FIELDS:
        raise _LineError(f"a node needs at least {_MIN_FIELDS} fields, found {len(fields)}")
    name, address_text, flag_text, primary_text, ping, pong, epoch, link = fields[:_MIN_FIELDS]
    node = _parse_id(name, "the node's id")
    if node in parsed.nodes:
        raise _LineError(f"node {node} is already listed on line {parsed.lines[node]}")
    flags = _parse_flags(flag_text)
    if flags & NodeFlag.HANDSHAKE:
        return  # Its ID is temporary. Servers do not write such lines.
    if flags & NodeFlag.MYSELF:
        if parsed.myself is not None:
            raise _LineError(f"a second node is marked myself, after line {parsed.lines[parsed.myself]}")
        parsed.myself = node
    primary = None if primary_text == "-" else _parse_id(primary_text, "the primary's id")
    if primary is not None and not flags & NodeFlag.REPLICA:
        raise _LineError("has a primary but is not marked slave")
    if primary == node:
        raise _LineError("a node cannot be its own primary")
    if link not in ("connected", "disconnected"):
        raise _LineError(f"link state {link!r} is neither connected nor disconnected")
    address, hostname, aux = _parse_address_field(address_text)
    parsed.lines[node] = line
    slots = _parse_slots(parsed, node, flags, fields[_MIN_FIELDS:])
    parsed.nodes[node] = SavedNode(
        id=node,
        address=address,
        flags=flags,
        hostname=hostname,
        human_nodename=clean_nodename(aux.get("nodename", "").encode("ascii", "surrogateescape")) or None,
        shard_id=ShardId(_parse_id(aux["shard-id"], "the shard id")) if "shard-id" in aux else None,
        client_address=ClientAddress(
            _parse_client_ip(aux, "client-ipv4", 4),
            _parse_client_ip(aux, "client-ipv6", 6),
            _parse_number(aux.get("client-tcp-port", "0"), "the clients' port", 65535),
            _parse_number(aux.get("client-tls-port", "0"), "the clients' TLS port", 65535),
        ),
        primary=primary,
        ping_sent_ms=_parse_number(ping, "the time of the ping", _TIME_MS_MAX),
        pong_received_ms=_parse_number(pong, "the time of the pong", _TIME_MS_MAX),
        config_epoch=_parse_number(epoch, "the config epoch", _EPOCH_MAX),
        connected=link == "connected",
        slots=ranges_to_bitmap(slots),
    )


def _parse_id(text: str, description: str) -> NodeId:
    """Return `text` as a node ID.

    Raises: _LineError, which calls the field `description`, unless it is 40 hexadecimal characters.
    """
    if not is_id(text):
        raise _LineError(f"{description} is not 40 hexadecimal characters: {text!r}")
    return NodeId(text)


def _parse_number(text: str, description: str, maximum: int) -> int:
    """Parse `text` as a decimal integer from 0 to `maximum`.

    Raises: _LineError, which calls the field `description`, if it is not one.
    """
    if not _NUMBER.fullmatch(text) or int(text) > maximum:
        raise _LineError(f"{description} is not a number from 0 to {maximum}: {text!r}")
    return int(text)


def _parse_flags(text: str) -> NodeFlag:
    """Parse a comma-separated list of node flags, such as `myself,master`.

    Raises: _LineError if a flag is unknown, or both `master` and `slave` are given.
    """
    flags = NodeFlag.NONE
    for name in text.split(","):
        if name not in _FLAGS_BY_NAME:
            raise _LineError(f"unknown flag {name!r}")
        flags |= _FLAGS_BY_NAME[name]
    if flags & NodeFlag.PRIMARY and flags & NodeFlag.REPLICA:
        raise _LineError("is marked master and slave")
    return flags


def _parse_address_field(text: str) -> tuple[Address, str | None, dict[str, str]]:
    """Parse `ip:port@busport[,hostname[,name=value]...]` into (address, hostname or None, the name-value pairs).

    Before Redis 4 there was no `@busport`.

    Raises: _LineError if it is malformed.
    """
    address, *names = text.split(",")
    client, at, bus_text = address.partition("@")
    ip, colon, port_text = client.rpartition(":")  # From the right, because an IPv6 address contains colons.
    if not colon or not is_ip(ip):
        raise _LineError(f"address {address!r} is not ip:port@busport")
    port = _parse_number(port_text, "the port", 65535)
    bus_port = _parse_number(bus_text, "the bus port", 65535) if at else port + BUS_PORT_OFFSET
    hostname = names[0] if names else ""
    if not is_hostname(hostname):
        raise _LineError(f"{hostname!r} is not a hostname")
    aux: dict[str, str] = {}
    for part in names[1:]:
        name, equals, value = part.partition("=")
        if not equals or not name:
            raise _LineError(f"auxiliary field {part!r} is not name=value")
        if name in aux:
            raise _LineError(f"auxiliary field {name} appears twice")
        aux[name] = value
    # The writer's `tls-cluster` setting decides which name is used. Either way, it is the secondary port.
    secondary = _parse_number(aux.get("tls-port", aux.get("tcp-port", "0")), "the secondary port", 65535)
    return Address(ip, port, bus_port, secondary), hostname or None, aux


def _parse_client_ip(aux: Mapping[str, str], name: str, version: int) -> str | None:
    """Return the IP address stored under `name` in `aux`, a node's `name=value` fields, or None if it is absent.

    Raises: _LineError if it is not an address of IP `version` (4 or 6).
    """
    ip = aux.get(name)
    if ip and not is_ip_of_version(ip, version):
        raise _LineError(f"{name} is not an IPv{version} address: {ip!r}")
    return ip or None


def _parse_slots(parsed: _ParsedNodesConf, node: NodeId, flags: NodeFlag, fields: Iterable[str]) -> list[SlotRange]:
    """Return the slot ranges in the trailing `fields` of the line for `node`.

    Also records them, and any migrating or importing slots, in `parsed`.

    Raises: _LineError if a field is malformed, a slot has two owners, or `flags` mark the node as a replica.
    """
    ranges: list[SlotRange] = []
    for text in fields:
        if text.startswith("["):
            _parse_open_slot(parsed, flags, text)
            continue
        start, end = _parse_range(text)
        if flags & NodeFlag.REPLICA:
            raise _LineError(f"a replica cannot own slots, found {text}")
        range_bits = ranges_to_bits([(start, end)])
        if duplicates := [
            (bits_to_slots(bits & range_bits)[0], owner) for owner, bits in parsed.owned.items() if bits & range_bits
        ]:
            slot, owner = min(duplicates)
            raise _LineError(f"slot {slot} is owned twice, by {owner} on line {parsed.lines[owner]} too")
        parsed.owned[node] = parsed.owned.get(node, 0) | range_bits
        ranges.append((start, end))
    return ranges


def _parse_open_slot(parsed: _ParsedNodesConf, flags: NodeFlag, text: str) -> None:
    """Parse `[slot->-node]` (migrating) or `[slot-<-node]` (importing), and record it in `parsed`.

    Raises: _LineError if it is malformed, the slot is listed twice, or the line's `flags` lack `myself`.
    """
    match = _OPEN_SLOT.fullmatch(text)
    if not match or int(match[1]) >= SLOT_COUNT:
        raise _LineError(f"{text!r} is not a migrating or importing slot")
    if not flags & NodeFlag.MYSELF:
        raise _LineError(f"only the myself line can list open slots, found {text}")
    slot = int(match[1])
    if slot in parsed.migrating or slot in parsed.importing:
        raise _LineError(f"slot {slot} is open twice")
    (parsed.migrating if match[2] == ">" else parsed.importing)[slot] = NodeId(match[3])


def _check_references(parsed: _ParsedNodesConf) -> None:
    """Check that each replica's primary and each migrating or importing slot's peer is another node in the file.

    Raises: NodesConfError if one is not.
    """
    for node in parsed.nodes.values():
        if node.primary is not None and node.primary not in parsed.nodes:
            raise NodesConfError(parsed.lines[node.id], f"primary {node.primary} is not listed in this file")
    assert parsed.myself is not None
    for open_slots in (parsed.migrating, parsed.importing):
        for slot, node_id in open_slots.items():
            if node_id not in parsed.nodes:
                reason = f"slot {slot} is open to {node_id}, which is not listed in this file"
                raise NodesConfError(parsed.lines[parsed.myself], reason)
            if node_id == parsed.myself:
                raise NodesConfError(parsed.lines[parsed.myself], f"slot {slot} is open to the node itself")
