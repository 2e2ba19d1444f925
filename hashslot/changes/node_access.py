"""Finds a way into each running node, and reads who else may connect to it. Performs I/O: sockets and files.

The stored login and certificates may not work: a password has been changed with CONFIG SET, a certificate has expired, or a
switch was killed half way. `hashslot restart` repairs those faults, so it also tries the new ones, on each node separately.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing

from msgspec import Struct

from hashslot.admin.remote.connection import AdminConnection, AdminError, NodeUnreachable
from hashslot.admin.remote.remote_cluster import reply_to_dict
from hashslot.changes.live_cluster import LiveCluster, get_host_port
from hashslot.changes.logins import Login, UserRules, format_rules, parse_rules
from hashslot.client.options import ConnectOptions, TlsOptions
from hashslot.client.replies import parse_info_fields
from hashslot.client.waiting import Deadline, poll
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.readiness import require_admission
from hashslot.local.launching.startup import READY_TIMEOUT_S
from hashslot.local.spec import protection
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.login_changes import SETTINGS
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_text


class NodeAccess(Struct, frozen=True):
    """The logins of the running node `child`, which has accepted `connect_options`."""

    child: ChildNode
    connect_options: ConnectOptions
    users: UserRules
    has_unsaved_users: bool
    """Whether a command may have changed `users`. Otherwise they differ from the stored ones only if a file was edited."""
    peer_login: Login
    """Its `masteruser` and `masterauth`."""
    requirepass: str
    reads_secret: bool
    """Whether it was started with the launcher's secret."""


def survey_access(cluster: LiveCluster, logins: Sequence[Login], tls: Sequence[TlsOptions | None]) -> Iterator[NodeAccess]:
    """Query each running node of `cluster`, with the first of `tls` and of `logins` that it accepts.

    Raises: LaunchError if a node accepts none; AdminError if it does not answer.
    """
    candidates = [ConnectOptions(*login, tls=options) for options in tls for login in dict.fromkeys(logins)]
    cluster.fetch_pids()
    for child in cluster.setup.children:
        deadline = Deadline(READY_TIMEOUT_S)
        for _ in poll():
            try:
                if child.pid and not child.check_exited():
                    yield _try_candidates(cluster, child, candidates)
                break
            except NodeUnreachable as error:  # An interrupted restart may have just stopped it.
                if not error.may_be_starting or deadline.has_passed:
                    raise


def _try_candidates(cluster: LiveCluster, child: ChildNode, candidates: Sequence[ConnectOptions]) -> NodeAccess:
    """Query `child` with the first of `candidates` that it accepts. Raises: as `survey_access` does."""
    failures = []
    for options in candidates:
        try:
            return _fetch_access(child, options)
        except AdminError as error:
            failures.append(error)
    require_admission(cluster.setup.observe(child.address))
    raise failures[0]


def _fetch_access(child: ChildNode, options: ConnectOptions) -> NodeAccess:
    """Query `child` with `options`. Raises: AdminError if it does not answer or refuses."""
    with closing(AdminConnection(get_host_port(child), options)) as connection:
        users = fetch_user_rules(connection)
        fields = parse_info_fields(connection.execute("INFO", "cluster"))
        values = reply_to_dict(connection.execute("CONFIG", "GET", *SETTINGS, "launcher-secret-file"))
    return NodeAccess(
        child,
        options,
        users,
        has_unsaved_users=fields.get("cluster_acl_unsaved") != "0",
        peer_login=(values["masteruser"], values["masterauth"]),
        requirepass=values["requirepass"],
        reads_secret=bool(values["launcher-secret-file"]),
    )


def fetch_user_rules(connection: AdminConnection) -> UserRules:
    """Return the users of a running node, except the one that stands in for the launcher's secret."""
    lines = [to_text(line).split(" ", 2) for line in connection.execute("ACL", "LIST")]
    return {name: format_rules(parse_rules(rules)) for _, name, rules in lines if name != CONTROL_USER}


def read_users(settings: Config) -> UserRules:
    """Return the users that a node with `settings` has after its start. Raises: LaunchError if its `aclfile` is invalid."""
    return {name: format_rules(user) for name, user in protection.read_users(settings).items() if name != CONTROL_USER}
