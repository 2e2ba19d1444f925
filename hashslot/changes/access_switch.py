"""Gives all running nodes their new logins and certificates together, and stores those. Performs I/O: sockets and files.

All nodes accept a new login before any uses it, and use it before the former user changes. If the command is killed
meanwhile, each node accepts the stored login or the new one, and the same command completes the switch.
"""

from collections.abc import Iterable
from contextlib import closing
from itertools import chain

from msgspec.structs import replace

from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.remote.connection import AdminConnection, AdminError, CommandArg, ErrorReply
from hashslot.changes.access_plan import AccessPlan
from hashslot.changes.live_cluster import LiveCluster, get_host_port
from hashslot.changes.logins import format_default_rules, replace_password
from hashslot.changes.node_access import NodeAccess, read_users
from hashslot.client.options import ConnectOptions
from hashslot.local.launching.children import SECRET_FILE
from hashslot.local.launching.tls_setup import create_client_context
from hashslot.local.spec.changed_logins import delete_changes
from hashslot.local.spec.protection import make_private
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.user import DEFAULT_USER
from hashslot.node.base.files import write_atomically
from hashslot.node.settings.setting_types import to_bytes

Request = list[CommandArg]


def switch_access(cluster: LiveCluster, plan: AccessPlan) -> None:
    """Run `plan`. Afterwards the setup of `cluster` has the plan's `switched_options`, and logs in accordingly.

    Raises: AdminError if a node refuses; Interrupted on Ctrl-C, once the switch is complete.
    """
    setup = cluster.setup
    secret_file = setup.directory / SECRET_FILE
    with InterruptHandler(cluster.reporter.report) as interrupt:
        if plan.secret and not secret_file.exists():
            write_atomically(secret_file, plan.secret.encode(), 0o600)
        for node in plan.nodes:
            _execute(node, node.connect_options, _list_admitting_requests(plan, node))
        for list_requests in (_list_peer_user_requests, _list_connection_requests, _list_user_requests):
            for node in plan.nodes:
                options = ConnectOptions(*plan.access.admin_login, tls=node.connect_options.tls)
                _execute(node, options, list_requests(plan, node))
        setup.secret = plan.secret
        setup.set_node_options(plan.switched_options)
        setup.tls_context = create_client_context(setup.settings)
        make_private(setup.directory, keeps_group=setup.manifest.protection is not None)
        setup.manifest = replace(setup.manifest, protection=plan.protection)
        cluster.store_options()
        delete_changes([child.directory for child in setup.children])
        if not plan.secret:  # A client with a previous password may have read it.
            setup.renew_secret()
        cluster.publish_nodes()
    if plan.lines:
        cluster.reporter.report("All running nodes have these logins and certificates, and they are stored.")
    if interrupt.stop_requested:
        raise Interrupted("stopped before the first restart")


def close_revoked_connections(cluster: LiveCluster) -> int:
    """Close the connections whose logins the nodes no longer accept, and return their number. Raises: AdminError."""
    settings = cluster.setup.settings
    rules = read_users(settings)[DEFAULT_USER]
    count = 0
    for child in cluster.setup.children:
        with closing(AdminConnection(get_host_port(child), cluster.connect_options)) as connection:
            if replace_password(rules, settings.requirepass) == rules:  # Only CONFIG GET still has the previous one.
                connection.execute("CONFIG", "SET", "requirepass", to_bytes(settings.requirepass))
            count += connection.execute("CLIENT", "KILL", "LOGIN", "REVOKED")
    delete_changes([child.directory for child in cluster.setup.children])
    return count


def _list_admitting_requests(plan: AccessPlan, node: NodeAccess) -> list[Request]:
    """Return the requests after which `node` accepts the tools' new login.

    A node of version 0.7 or earlier may not read the launcher's secret. Until its restart, an ordinary user stands in.
    """
    if plan.secret:
        return [] if node.reads_secret else [_build_setuser(CONTROL_USER, format_default_rules(plan.secret))]
    return _list_changes_of_users(plan, node, [plan.access.admin_login[0] or DEFAULT_USER])


def _list_peer_user_requests(plan: AccessPlan, node: NodeAccess) -> list[Request]:
    """Return the requests after which `node` accepts the other nodes' new login."""
    return _list_changes_of_users(plan, node, [plan.access.peer_login[0] or DEFAULT_USER])


def _list_connection_requests(plan: AccessPlan, node: NodeAccess) -> list[Request]:
    """Return the requests with which `node` connects to the others in the new way.

    The TLS settings are sent even if they are unchanged, because the node then reads their files again.
    """
    values = dict(plan.access.tls)
    if node.peer_login != plan.access.peer_login:
        values["masteruser"], values["masterauth"] = plan.access.peer_login
    requests: list[Request] = []
    if values:
        requests.append(["CONFIG", "SET", *map(to_bytes, chain.from_iterable(values.items()))])
    if node.peer_login[0] != plan.access.peer_login[0]:  # The user of its open link may be about to lose its permissions.
        requests.append(["CLIENT", "KILL", "TYPE", "master"])
    return requests


def _list_user_requests(plan: AccessPlan, node: NodeAccess) -> list[Request]:
    """Return the requests after which `node` has exactly the new users."""
    requests = _list_changes_of_users(plan, node, plan.access.users)
    deleted = node.users.keys() - plan.access.users.keys()
    if node.peer_login[0] == CONTROL_USER and not node.reads_secret and not plan.secret:
        deleted.add(CONTROL_USER)
    if deleted:
        requests.append(["ACL", "DELUSER", *map(to_bytes, deleted)])
    return requests


def _list_changes_of_users(plan: AccessPlan, node: NodeAccess, names: Iterable[str]) -> list[Request]:
    """Return the requests that give `node` the new rules of the users `names`, where those differ."""
    users = plan.access.users
    return [_build_setuser(name, users[name]) for name in names if name in users and users[name] != node.users.get(name)]


def _build_setuser(name: str, rules: str) -> Request:
    """Return the request that gives the user `name` exactly the `rules`."""
    return ["ACL", "SETUSER", to_bytes(name), "reset", *to_bytes(rules).split(b" ")]


def _execute(node: NodeAccess, options: ConnectOptions, requests: list[Request]) -> None:
    """Run `requests` on `node`, which accepts `options`. Raises: AdminError, which quotes no password."""
    with closing(AdminConnection(get_host_port(node.child), options)) as connection:
        for request in requests:
            try:
                connection.execute(*request)
            except ErrorReply as error:
                raise AdminError(f"{node.child.name} has refused its new logins or certificates: {error.text}") from None
