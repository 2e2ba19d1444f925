"""The subcommands of `--cluster`, with redis-cli's lines and exit statuses. Performs I/O: sockets and the output.

The work is done by the code of `hashslot cluster`.
"""

import os
from collections.abc import Sequence
from contextlib import closing

from hashslot.admin.members.create import ClusterCreator
from hashslot.admin.remote.connection import AdminConnection, AdminError, NodeUnreachable
from hashslot.admin.remote.remote_cluster import RemoteCluster, query_node
from hashslot.admin.reporter import TerminalReporter
from hashslot.cli.console.arguments import SUPPORTED_CLUSTER_COMMANDS, ConsoleError, ConsoleOptions, encode_arguments
from hashslot.cli.console.connection import ServerUnavailable, build_tls_options
from hashslot.cli.console.formatting import format_raw
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_line, print_note, warn_once, write_output
from hashslot.cli.console.typed_replies import ERROR
from hashslot.client.options import ConnectOptions
from hashslot.client.waiting import Deadline, poll
from hashslot.cluster.slots import SlotRange, expand_ranges, format_range
from hashslot.formats.addresses import ServerAddress, explain_refused_database, explain_unused_database, parse_address
from hashslot.formats.host_port import HostPort
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.checks import Problem, Severity, find_problems
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.node.base.standard_streams import get_standard_input
from hashslot.placement.repairs import RepairPlan

_EQUIVALENTS = {
    "reshard": "reshard HOST:PORT --to NODE --slots COUNT",
    "rebalance": "rebalance HOST:PORT",
    "add-node": "add-node NEW_HOST:PORT HOST:PORT",
    "del-node": "del-node HOST:PORT NODE",
    "set-timeout": "set-timeout HOST:PORT MILLISECONDS",
}
"""The arguments of `hashslot cluster` for the other subcommands of redis-cli."""
_MIN_PRIMARIES = 3
_START_TIMEOUT_S = 20.0
"""How long `create` waits for its nodes to listen. Scripts start both at once, and a node starts more slowly than Redis."""
_REPORTED_KINDS = ("disagreement", "two-owners", "open", "uncovered", "not-serving", "stray-keys")
"""The kinds of problem for which redis-cli has lines of its own."""


def run_cluster_command(options: ConsoleOptions) -> int:
    """Run the subcommand of --cluster, and return the exit status.

    Raises: ConsoleError if it is unsupported, or its arguments are invalid.
    """
    name = options.cluster
    if name == "help":
        _print_cluster_help()
        return 0
    if name not in SUPPORTED_CLUSTER_COMMANDS:
        advice = f"Use `hashslot cluster {_EQUIVALENTS[name]}`" if name in _EQUIVALENTS else "See `hashslot cluster --help`"
        raise ConsoleError(f"hashslot's client does not support --cluster {name}. {advice}.")
    addresses = _parse_node_arguments(name, options.command)
    _check_unused_input(name, options, addresses)
    nodes = [HostPort(address.host, address.port) for address in addresses]
    connect_options = _build_connect_options(options, addresses)
    try:
        if name == "create":
            return _create(nodes, options, connect_options)
        return {"call": _call, "fix": _fix}.get(name, _inspect)(nodes[0], options, connect_options)
    except AdminError as error:
        if isinstance(error, NodeUnreachable) and error.reason.startswith("connection refused"):
            raise ConsoleError(f"Could not connect to Redis at {error.host}: Connection refused") from None
        print_line(f"[ERR] Node {error}" if isinstance(error, NodeUnreachable) else f"[ERR] {error}")
        return 1


def _print_cluster_help() -> None:
    """Print the supported subcommands of --cluster, and what replaces the others."""
    print_line("create HOST:PORT... [--cluster-replicas COUNT] [--cluster-yes]")
    print_line("check HOST:PORT [--cluster-search-multiple-owners]\ninfo HOST:PORT")
    print_line("fix HOST:PORT [--cluster-search-multiple-owners] [--cluster-fix-with-unreachable-masters]")
    print_line("call HOST:PORT COMMAND [ARGUMENT]... [--cluster-only-masters | --cluster-only-replicas]")
    print_line("\nFor the others, use:")
    print_line("\n".join(f"hashslot cluster {usage}" for usage in _EQUIVALENTS.values()))


def _parse_node_arguments(name: str, arguments: list[str]) -> list[ServerAddress]:
    """Return the nodes that the `arguments` of the subcommand `name` give: any number for create, and otherwise one.

    Raises: ConsoleError if an address is invalid, or the number of arguments is wrong.
    """
    if name == "call":
        arguments = arguments[:1] if len(arguments) > 1 else []  # The command to call must follow.
    elif name != "create" and len(arguments) == 2:
        arguments = [":".join(arguments)]  # HOST PORT
    if not arguments or (name != "create" and len(arguments) > 1):
        raise ConsoleError("[ERR] Wrong number of arguments for specified --cluster sub command")
    try:
        # CLUSTER NODES adds the bus port after an @.
        return [parse_address(text if "://" in text else text.partition("@")[0]) for text in arguments]
    except ValueError as error:
        raise ConsoleError(f"Invalid address format: {error}") from None


def _check_unused_input(name: str, options: ConsoleOptions, addresses: Sequence[ServerAddress]) -> None:
    """Warn about a database, and about any other part of `addresses` that has no effect on the subcommand `name`.

    Raises: ConsoleError if `call` is given a database, because its command would run in database 0.
    """
    databases = [address.database for address in addresses]
    if not options.is_redis_cli:  # Scripts pass the same options to all its calls.
        databases.append(options.database)
    for database in filter(None, databases):
        if name == "call":
            raise ConsoleError(f"--cluster call: {explain_refused_database(database)}.")
        warn_once(explain_unused_database(database))
    for address in addresses:
        for warning in address.explain_unused_parts(handles_database=True):
            warn_once(warning)


def _build_connect_options(options: ConsoleOptions, addresses: Sequence[ServerAddress]) -> ConnectOptions:
    """Copy the login and TLS settings of the URLs among `addresses` into `options`, and return how to connect."""
    for address in addresses:
        options.user = address.user or options.user
        options.password = address.password or options.password
        options.adopt_url_tls(address)
    tls = build_tls_options(options) if options.tls else None
    timeout_s = options.timeout_s or options.connect_timeout_s or ConnectOptions().timeout_s
    return ConnectOptions(options.user, options.password or "", timeout_s, tls)


def _create(nodes: Sequence[HostPort], options: ConsoleOptions, connect_options: ConnectOptions) -> int:
    """Create a cluster of `nodes` if the user confirms, and return the exit status. Raises: AdminError if a step fails."""
    ids = {}
    replicas = options.cluster_replicas
    deadline = Deadline(options.timeout_s or options.connect_timeout_s or _START_TIMEOUT_S)
    for node in nodes:
        member = _query_starting_node(node, connect_options, deadline)
        if member.keys or (member.view and len(member.view.nodes) > 1):
            print_line(
                f"[ERR] Node {node} is not empty. Either the node already knows other nodes (check with CLUSTER NODES) "
                "or contains some key in database 0."
            )
            return 1
        ids[node] = member.id
    primaries = len(nodes) // (replicas + 1)
    is_confirmed = options.cluster_yes or os.environ.get("REDISCLI_CLUSTER_YES") == "1"
    if primaries < _MIN_PRIMARIES and options.is_valkey_cli:
        print_line(f"Requested to create a cluster with {primaries} primaries and {replicas} replicas per primary.")
        question = f"Valkey cluster requires at least {_MIN_PRIMARIES} primary nodes for automatic failover. Are you sure?"
        if not is_confirmed and not _ask(question):
            return 1
    elif primaries < _MIN_PRIMARIES:
        print_line("*** ERROR: Invalid configuration for cluster creation.")
        print_line(f"*** Redis Cluster requires at least {_MIN_PRIMARIES} master nodes.")
        print_line(f"*** This is not possible with {len(nodes)} nodes and {replicas} replicas per node.")
        print_line(f"*** At least {_MIN_PRIMARIES * (replicas + 1)} nodes are required.")
        return 1
    with closing(ClusterCreator(nodes, replicas, connect_options, allow_few=True)) as creator:
        print_line(f">>> Performing hash slots allocation on {len(nodes)} nodes...")
        for index, shard in enumerate(creator.shards):
            print_line(f"Master[{index}] -> Slots {shard.slots[0]} - {shard.slots[1]}")
        pairs = [(replica, shard.primary) for shard in creator.shards for replica in shard.replicas]
        for replica, primary in pairs:
            print_line(f"Adding replica {replica} to {primary}")
        for shard in creator.shards:
            print_line(f"M: {ids[shard.primary]} {shard.primary}\n{_format_slots([shard.slots])} master")
        for replica, primary in pairs:
            print_line(f"S: {ids[replica]} {replica}\n   replicates {ids[primary]}")
        if not is_confirmed and not _ask("Can I set the above configuration?"):
            return 0
        print_line(">>> Nodes configuration updated\n>>> Assign a different config epoch to each node")
        print_line(">>> Sending CLUSTER MEET messages to join the cluster\nWaiting for the cluster to join\n")
        observed = creator.run()
    return 0 if _print_check(observed, find_problems(observed)) else 1


def _query_starting_node(node: HostPort, connect_options: ConnectOptions, deadline: Deadline) -> ObservedNode:
    """Return the state of `node`, waiting until `deadline` for it to start. Raises: NodeUnreachable."""
    for attempt, _ in enumerate(poll(deadline)):
        if attempt == 1:
            print_note(f"Waiting for {node} to accept connections...")
        try:
            with closing(AdminConnection(node, connect_options)) as connection:
                return query_node(connection)
        except NodeUnreachable as error:
            if not error.may_be_starting:
                raise
            last_error = error
    raise last_error


def _ask(question: str) -> bool:
    """Print `question`, and return whether the next line of standard input accepts it."""
    write_output(f"{question} (type 'yes' to accept): ".encode())
    return get_standard_input().readline().strip() == b"yes"


def _call(entry: HostPort, options: ConsoleOptions, connect_options: ConnectOptions) -> int:
    """Send a command to the nodes of the cluster of `entry`, print their replies, and return the exit status.

    Raises: AdminError if `entry` is down.
    """
    command = encode_arguments(options.command[1:])
    if options.reads_last_argument:
        command.append(get_standard_input().read())
    elif options.stdin_tag:
        raise ConsoleError("--cluster call does not support -X. Use -x for the last argument.")
    with RemoteCluster(entry, connect_options) as remote:
        members = remote.observed.members.values()
    write_output(b">>> Calling %b\n" % b" ".join(command))
    has_failed = False
    for member in members:
        is_skipped = options.cluster_only_replicas if member.is_primary else options.cluster_only_primaries
        if not is_skipped:
            has_failed |= not _call_node(member, command, options)
    return 1 if has_failed and not options.is_redis_cli else 0


def _call_node(member: ObservedNode, command: Sequence[bytes], options: ConsoleOptions) -> bool:
    """Send `command` to `member` and print its reply. Return False if there is none or, with -e, if it is an error."""
    if not member.is_reachable:
        print_note(f"Could not connect to Redis at {member.host}, so the command was not sent there.")
        return False
    with closing(ConsoleSession(options, [(member.host.name, member.host.port)])) as session:
        try:
            reply = session.connect().execute(*command)
        except ServerUnavailable:
            print_line(f"{member.host}: Failed!")
            return False
    write_output(b"%b: %b\n" % (str(member.host).encode(), format_raw(reply, os.fsencode(options.element_delimiter))))
    return not (options.fails_on_error and reply.kind == ERROR)


class _RepairReporter(TerminalReporter):
    """As in redis-cli, only the assignment of slots without an owner needs confirmation. --cluster-yes does not give it."""

    def report_repairs(self, observed: ObservedCluster, plan: RepairPlan) -> None:
        """Print `plan`, and note whether it needs confirmation."""
        super().report_repairs(observed, plan)
        self._assigns_slots = any(repair.ownerless for repair in plan.slots)

    def confirm(self, question: str = "Continue?") -> bool:
        """Ask `question` if the plan assigns slots."""
        return not self._assigns_slots or _ask(question)


def _fix(entry: HostPort, options: ConsoleOptions, connect_options: ConnectOptions) -> int:
    """Repair the cluster of `entry` if `check` fails, and return the exit status of a further check.

    Raises: AdminError if `entry` is down.
    """
    from hashslot.admin.moves.fix import fix_cluster
    from hashslot.admin.moves.key_mover import MigrateOptions, OnConflict

    if _inspect(entry, options, connect_options) == 0:
        return 0
    conflict = OnConflict.SOURCE if options.cluster_replace else OnConflict.STOP
    try:
        fix_cluster(
            entry,
            connect_options,
            MigrateOptions(max(options.cluster_pipeline, 1), options.cluster_timeout_ms / 1000, conflict),
            _RepairReporter(),
            question="Fix these slots?",
            strays=options.cluster_search_multiple_owners,
            unreachable=options.cluster_fixes_unreachable,
        )
    except AdminError as error:  # It also fails for problems that redis-cli does not check.
        print_line(f"[WARNING] {error}")
    return _inspect(entry, options, connect_options)


def _inspect(entry: HostPort, options: ConsoleOptions, connect_options: ConnectOptions) -> int:
    """Run `info` or `check` on the cluster of `entry`, and return the exit status. Raises: AdminError if it is down."""
    with RemoteCluster(entry, connect_options) as remote:
        observed = remote.observed
        primaries = [member for member in observed.reachable_nodes if member.is_primary]
        for member in primaries:
            slots = len(list(expand_ranges(member.entry.slots)))
            replicas = _count_replicas(observed, member)
            print_line(f"{member.host} ({member.id[:8]}...) -> {member.keys or 0} keys | {slots} slots | {replicas} slaves.")
        keys = sum(member.keys or 0 for member in primaries)
        print_line(f"[OK] {keys} keys in {len(primaries)} masters.\n{keys / SLOT_COUNT:.2f} keys per slot on average.")
        if options.cluster == "info":
            return 0
        problems = remote.find_problems(strays=options.cluster_search_multiple_owners)
    is_healthy = _print_check(observed, problems)
    if options.cluster_search_multiple_owners:
        print_line(">>> Check for multiple slot owners...")
        strays = [f"[WARNING] {problem.text}" for problem in problems if problem.kind == "stray-keys"]
        print_line("\n".join(strays) or "[OK] No multiple owners found.")
        is_healthy &= not strays
    return 0 if is_healthy else 1


def _count_replicas(observed: ObservedCluster, primary: ObservedNode) -> int:
    """Return how many replicas of `primary` have answered."""
    return sum(replica.is_reachable for replica in observed.replicas_of(primary.id))


def _format_slots(ranges: Sequence[SlotRange]) -> str:
    """Format `ranges` as redis-cli's line "slots:[0-99] (100 slots)", without the node's role that follows it."""
    listed = ",".join(f"[{format_range(each)}]" for each in ranges)
    return f"   slots:{listed} ({sum(last - first + 1 for first, last in ranges)} slots)"


def _print_check(observed: ObservedCluster, problems: Sequence[Problem]) -> bool:
    """Print the nodes and redis-cli's three checks, and return whether those have passed.

    Other errors among the `problems` are printed as warnings, because redis-cli does not fail for them.
    """
    members = observed.reachable_nodes
    print_line(f">>> Performing Cluster Check (using node {members[0].host})")
    for member in members:
        if not member.is_primary:
            print_line(f"S: {member.id} {member.host}\n{_format_slots([])} slave\n   replicates {member.entry.primary}")
            continue
        print_line(f"M: {member.id} {member.host}\n{_format_slots(member.entry.slots)} master")
        if replicas := _count_replicas(observed, member):
            print_line(f"   {replicas} additional replica(s)")
    for problem in problems:
        if problem.severity is Severity.ERROR and problem.kind not in _REPORTED_KINDS:
            print_line(f"[WARNING] {problem.text}")
    agrees = not any(problem.kind in ("disagreement", "two-owners") for problem in problems)
    print_line(
        "[OK] All nodes agree about slots configuration." if agrees else "[ERR] Nodes don't agree about configuration!"
    )
    print_line(">>> Check for open slots...")
    open_slots: set[int] = set()
    for member in members:
        assert member.view is not None
        for state, slots in (("migrating", member.view.migrating), ("importing", member.view.importing)):
            if slots:
                print_line(f"[WARNING] Node {member.host} has slots in {state} state {','.join(map(str, sorted(slots)))}.")
            open_slots.update(slots)
    if open_slots:
        print_line(f"[WARNING] The following slots are open: {','.join(map(str, sorted(open_slots)))}.")
    print_line(">>> Check slots coverage...")
    is_covered = len({slot for member in members for slot in expand_ranges(member.entry.slots)}) == SLOT_COUNT
    print_line("[OK] All 16384 slots covered." if is_covered else "[ERR] Not all 16384 slots are covered by nodes.\n")
    return agrees and is_covered and not open_slots
