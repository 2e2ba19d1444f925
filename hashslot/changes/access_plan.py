"""Plans the logins and certificates with which a cluster restarts. Performs I/O: sockets and files.

Nodes that differ in these cannot connect to each other, so they cannot change one node at a time. They are checked first,
and then all running nodes get them together (`access_switch.py`). The restarts that follow change none of them.
"""

import os
from collections.abc import Sequence

from msgspec import Struct

from hashslot.changes import logins
from hashslot.changes.live_cluster import LiveCluster
from hashslot.changes.logins import Login, UserRules
from hashslot.changes.node_access import NodeAccess, read_users, survey_access
from hashslot.changes.tls_checks import check_certificates, list_tls_candidates
from hashslot.local.errors import LaunchError
from hashslot.local.launching import tls_setup
from hashslot.local.launching.children import SECRET_FILE
from hashslot.local.launching.node_options import choose_replication_login, needs_launcher_login
from hashslot.local.spec.merging import change_options, has_user_file
from hashslot.local.spec.options import NodeOptions
from hashslot.local.spec.protection import UP_REMEDIES, Protection, decide_protection, explain_exposure, read_protection
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.access.login_changes import USER_PREFIX
from hashslot.node.access.user import DEFAULT_USER
from hashslot.node.settings.config import Config
from hashslot.node.settings.config_rewrite import quote_user_rules

TLS_SETTINGS = (
    "tls-cert-file", "tls-key-file", "tls-key-file-pass", "tls-client-cert-file", "tls-client-key-file",
    "tls-client-key-file-pass", "tls-ca-cert-file", "tls-ca-cert-dir", "tls-auth-clients",
)  # fmt: skip
_LOGIN_SETTINGS = ("aclfile", "acl-pubsub-default", "requirepass", "masteruser", "masterauth")


class Access(Struct, frozen=True):
    """The users of the nodes, and the logins and TLS settings of nodes and tools. `tls` is empty without TLS."""

    users: UserRules
    peer_login: Login
    admin_login: Login
    tls: dict[str, str]


class AccessPlan(Struct, frozen=True):
    """The switch of the running `nodes` to `access`.

    Attributes:
        switched_options: The stored options after the switch.
        options: The options after the whole restart, which have the same `access`.
        protection: The protection of those options.
        secret: The launcher's secret, or "" if those options need none.
        lines: The lines that describe the switch in the printed plan.
        is_urgent: Whether the switch must precede the rest of the planning, because the stored options would not do for
            logging in, for starting a missing node, or for replicating.
    """

    nodes: Sequence[NodeAccess]
    access: Access
    switched_options: NodeOptions
    options: NodeOptions
    protection: Protection
    secret: str
    lines: Sequence[str]
    is_urgent: bool


def plan_access(cluster: LiveCluster, settings: NodeOptions, *, no_password: bool, dry_run: bool) -> AccessPlan:
    """Return the plan that gives `cluster` the logins and certificates of its stored options and the new `settings`.

    A generated certificate that is due is renewed at once, unless this is a `dry_run`.

    Raises: LaunchError if the settings are invalid, would lock the nodes out, would undo a change of the users, or would
        remove the password without `no_password`; AdminError if a node does not answer.
    """
    setup = cluster.setup
    requested = cluster.parse_options(change_options(setup.manifest.options, settings))
    if (requested.target or requested.renamed_commands) and not needs_launcher_login(setup.settings):
        raise LaunchError(
            "The first target or rename-command could keep old and new nodes from replicating. "
            "Stop the cluster, and give it to `hashslot up`."
        )
    lines = _renew_generated_certificate(cluster, requested, dry_run=dry_run)
    has_tls_files = requested.tls_cluster and setup.settings.tls_cluster and not (lines and dry_run)
    if has_tls_files:
        check_certificates(requested, ())
    secret_file = setup.directory / SECRET_FILE  # A switch that was killed may have written it.
    secret = secret_file.read_text(encoding="utf-8") if secret_file.exists() else os.urandom(20).hex()
    tls = list_tls_candidates(setup.settings, requested)
    candidates = [setup.credentials, ("", requested.requirepass), (CONTROL_USER, secret)]
    candidates += [(requested.masteruser, requested.masterauth)] if requested.masteruser else []
    nodes = list(survey_access(cluster, candidates, tls))
    has_rejected_tls = any(node.connect_options.tls is not tls[0] for node in nodes)
    if has_rejected_tls:
        lines.append("The certificates of the running nodes are no longer accepted, so all nodes load the present files.")
    elif has_tls_files:
        check_certificates(requested, [node.child for node in nodes])

    if "requirepass" not in settings and (password := _find_changed_password(nodes, setup.settings)):
        settings += NodeOptions.from_settings({"requirepass": password})
        if "masterauth" in setup.manifest.options and all(node.peer_login == ("", password) for node in nodes):
            settings = settings.complete({"masterauth": password})
        requested = cluster.parse_options(change_options(setup.manifest.options, settings))
        lines.append("CONFIG SET has changed the password on the running nodes, and that change is stored.")
    kept_options, kept_names = _keep_changed_users(cluster, nodes, settings, requested)
    lines += [f"The user {name} has changed on the running nodes, and that change is stored." for name in kept_names]
    options = change_options(kept_options, settings)
    config = cluster.parse_options(options)
    stored = setup.manifest.protection or read_protection(setup.settings)
    exposure = explain_exposure(config, setup.manifest.bind) if stored.requires_login else ""
    protection = decide_protection(stored, config, UP_REMEDIES, may_remove=no_password, may_reuse=True, exposure=exposure)
    secret = secret if needs_launcher_login(config) else ""
    access = _read_access(cluster, options, secret)
    switched = settings.only({*_LOGIN_SETTINGS, *TLS_SETTINGS, *(USER_PREFIX + name for name in settings.users)})
    if "include" in settings and _read_access(cluster, change_options(kept_options, switched), secret) != access:
        switched += settings.only(["include"])
    for node in nodes:
        lines += logins.describe_user_changes(node.users, access.users)
    if any(node.peer_login != access.peer_login for node in nodes):
        lines.append("The nodes change the login that they use for each other.")
    is_switching = any((node.users, node.peer_login) != (access.users, access.peer_login) for node in nodes)
    rejects_replicas = setup.manifest.replicas > 0 and any(_explain_rejection(node.users, node.peer_login) for node in nodes)
    if is_switching or rejects_replicas:
        _check_logins(cluster, access)

    has_rejected_login = any(
        (node.connect_options.user, node.connect_options.password) != setup.credentials for node in nodes
    )
    is_complete = len(nodes) == len(setup.children) and len({node.peer_login for node in nodes}) == 1
    stored_login = _choose_peer_login(setup.settings, setup.manifest.options, setup.secret)
    is_settled = is_complete and nodes[0].peer_login == stored_login and not rejects_replicas
    is_urgent = has_rejected_tls or has_rejected_login or (bool(lines) and not is_settled)
    switched_options = change_options(kept_options, switched)
    return AccessPlan(nodes, access, switched_options, options, protection, secret, list(dict.fromkeys(lines)), is_urgent)


def _find_changed_password(nodes: Sequence[NodeAccess], stored: Config) -> str:
    """Return the `requirepass` that all `nodes` have as their only password in place of the `stored` one, or ""."""
    passwords = {node.requirepass for node in nodes}
    if len(passwords) != 1 or (password := passwords.pop()) == stored.requirepass:
        return ""
    defaults = {node.users[DEFAULT_USER] for node in nodes}
    return password if all(logins.replace_password(rules, password) == rules for rules in defaults) else ""


def _explain_rejection(users: UserRules, login: Login, commands: Sequence[str] = ()) -> str:
    """Return why a node with `users` would reject `login` or `commands`, or "". It always accepts the launcher's login."""
    return "" if login[0] == CONTROL_USER else logins.explain_rejection(users, login, commands)


def _renew_generated_certificate(cluster: LiveCluster, settings: Config, *, dry_run: bool) -> list[str]:
    """Renew the certificate of `up --tls` if nodes with `settings` use it and it is due. Return lines for the user.

    Raises: LaunchError if it cannot be created.
    """
    setup = cluster.setup
    if not setup.manifest.tls or not tls_setup.is_renewal_due(setup.directory, setup.manifest.bind, settings):
        return []
    if not dry_run:
        tls_setup.ensure_cluster_certificates(setup.directory, setup.manifest.bind, settings)
    return ["The generated certificate is renewed, by the same authority."]


def _keep_changed_users(
    cluster: LiveCluster, nodes: Sequence[NodeAccess], settings: NodeOptions, requested: Config
) -> tuple[NodeOptions, list[str]]:
    """Return the stored options with the users as commands have changed them on `nodes`, and those users' names.

    The new `settings`, which result in `requested`, prevail. A new `requirepass` replaces all passwords of the default user,
    as it does in CONFIG SET, because a stored rule for that user would otherwise override it.

    Raises: LaunchError if a change cannot be kept.
    """
    setup = cluster.setup
    options = setup.manifest.options
    named = settings.users
    sets_password = "requirepass" in settings and DEFAULT_USER not in named

    def apply_password(users: UserRules) -> UserRules:
        """Return `users` with any new `requirepass`."""
        if not sets_password:
            return users
        return users | {DEFAULT_USER: logins.replace_password(users[DEFAULT_USER], requested.requirepass)}

    has_file = has_user_file(requested, change_options(options, settings))
    is_file_named = has_file and ("aclfile" if requested.aclfile else "include") in settings
    changed = [apply_password(node.users) for node in nodes if node.has_unsaved_users and not is_file_named]
    kept = logins.choose_kept_users(changed, apply_password(read_users(setup.settings)), named) if changed else {}
    if kept and has_file:
        raise LaunchError(_explain_unsaved_users(cluster, sorted(kept), requested))
    kept_names = sorted(kept)
    if sets_password and DEFAULT_USER not in kept:
        users = read_users(requested)
        if DEFAULT_USER in options.users:
            kept[DEFAULT_USER] = apply_password(users)[DEFAULT_USER]
        elif apply_password(users) != users:
            source = requested.aclfile or "an included file"
            raise LaunchError(f"requirepass has no effect, because {source} defines the default user. Edit that file.")
    if kept.get(DEFAULT_USER) == logins.format_default_rules(requested.requirepass):
        kept[DEFAULT_USER] = None
    lines = [quote_user_rules(f"{name} {rules}") for name, rules in kept.items() if rules is not None]
    return change_options(options, NodeOptions.from_settings({"user": "\n".join(lines)}), deleted_users=kept), kept_names


def _explain_unsaved_users(cluster: LiveCluster, names: Sequence[str], settings: Config) -> str:
    """Return the refusal to undo the changes of the users `names`, which a file of `settings` would have to keep."""
    problem = f"A restart would undo the changes of these users on the running nodes: {', '.join(names)}."
    if settings.aclfile:
        return (
            f"{problem} Run `hashslot cluster call {cluster.printed_address} ACL SAVE` to write them to "
            f"{settings.aclfile}, or ACL LOAD to use that file as it is."
        )
    return f"{problem} Put the rules that you want into the included file, and name it again: --setting include=FILE."


def _read_access(cluster: LiveCluster, options: NodeOptions, secret: str) -> Access:
    """Return the logins and TLS settings of nodes with `options` and the launcher's `secret`."""
    settings = cluster.parse_options(options)
    return Access(
        read_users(settings),
        peer_login=_choose_peer_login(settings, options, secret),
        admin_login=(CONTROL_USER, secret) if secret else ("", settings.requirepass),
        tls={name: settings.format_value(name) for name in TLS_SETTINGS if cluster.setup.settings.tls_cluster},
    )


def _choose_peer_login(settings: Config, options: NodeOptions, secret: str) -> Login:
    """Return the `masteruser` and `masterauth` of a node with `options`, from which `settings` are parsed."""
    chosen = choose_replication_login(settings, options, secret)
    return chosen.get("masteruser", settings.masteruser), chosen.get("masterauth", settings.masterauth)


def _check_logins(cluster: LiveCluster, access: Access) -> None:
    """Check that the nodes of `cluster` and its tools can log in with `access`. Raises: LaunchError otherwise."""
    setup = cluster.setup
    needs = ((access.peer_login, logins.REPLICATION_COMMANDS), (access.admin_login, logins.ADMIN_COMMANDS))
    for login, commands in needs:
        if reason := _explain_rejection(access.users, login, commands):
            raise LaunchError(
                f"The nodes and `hashslot restart` could not log in any more, because {reason}. "
                "Change the user, or give a login that works with --setting masteruser=USER --setting masterauth=PASSWORD."
            )
    stored_logins = (_choose_peer_login(setup.settings, setup.manifest.options, setup.secret), setup.credentials)
    if setup.external_members and (access.peer_login, access.admin_login) != stored_logins:
        raise LaunchError(
            "The nodes would need another login for each other, but `hashslot up` has not started all of them. "
            "Remove the others first, or change the login on all nodes with `hashslot cluster call`."
        )
