"""A node's ACL users: authentication, permission checks, and the effect of ACL changes on connected clients."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

from hashslot.node.access import permissions
from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.launcher_login import CONTROL_USER, is_launcher_login
from hashslot.node.access.log import AclLog, AclLogEntry
from hashslot.node.access.native_grants import build_grant_spec
from hashslot.node.access.permissions import DatabaseScope, Denial, DenialReason, SelectorPermissions, allows_channel
from hashslot.node.access.selectors import READ, AclRuleError, has_spaces
from hashslot.node.access.user import DEFAULT_USER, User, hash_password, merge_selector_args
from hashslot.node.base.version import is_later
from hashslot.node.clients.disconnect import disconnect_client
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command, CommandTable
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes, to_text
from hashslot.node.state.client import NATIVE_SAFE_FLAGS, Client, SlowPathFlags, SubscriptionKind
from hashslot.node.state.core import NodeCore
from hashslot.node.text.numbers import parse_int

_UNAUTHENTICATED, _RESTRICTED = int(SlowPathFlags.UNAUTHENTICATED), int(SlowPathFlags.RESTRICTED)
_OBJECT_NAMES = {DenialReason.KEY: "key", DenialReason.CHANNEL: "channel", DenialReason.DATABASE: "database"}
_RULES_CHANGED = (
    "ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer "
    "allowed for the following reason: "
)
_CHANGED_RULE_REASONS = {
    DenialReason.COMMAND: "no permission to execute the command or subcommand",
    DenialReason.KEY: "no permission to touch the specified keys",
    DenialReason.CHANNEL: "no permission to access one of the channels used as arguments",
}


def create_default_user(catalog: CommandCatalog, password: str = "") -> User:
    """Return the initial `default` user, which may do everything. `password` is `requirepass`; empty means `nopass`."""
    user = User(DEFAULT_USER)
    for rule in (b"on", b"allkeys", b"allchannels", b"allcommands", b">" + to_bytes(password) if password else b"nopass"):
        user.apply(rule, catalog)
    return user


def parse_user_directive(name: str, rules: Sequence[str], config: Config, catalog: CommandCatalog) -> User:
    """Return the ACL user that the configuration line `user <name> <rules>` defines.

    Raises: AclRuleError if the name or a rule is invalid.
    """
    if has_spaces(to_bytes(name)):
        raise AclRuleError("the name contains a space")
    all_channels = config.acl_pubsub_default == "allchannels"
    user = User(name, all_channels=all_channels)
    for rule in merge_selector_args([to_bytes(rule) for rule in rules]):
        user.apply(rule, catalog, all_channels=all_channels)
    return user


def validate_user_directive(commands: CommandTable, config: Config, name: str, rules: Sequence[str]) -> str | None:
    """Check the configuration line `user <name> <rules>`. Return an error message, or None if the line is valid.

    Any such line is an error if `config` also names an `aclfile`.
    """
    if config.aclfile:
        return f"Users are defined both here and in an aclfile ({config.aclfile}): use only one of the two"
    try:
        parse_user_directive(name, rules, config, CommandCatalog(commands))
    except AclRuleError as error:
        return f"Error in user declaration '{name}': {error}"
    return None


def _list_unrestricted(users: Mapping[str, User]) -> set[str]:
    """Return the names of the `users` whose requests need no ACL checks."""
    return {name for name, user in users.items() if user.allows_everything}


class Users:
    """The node's ACL users. Clients refer to their user by name."""

    def __init__(self, core: NodeCore, pubsub: PubSub, describe_client: Callable[[Client], str]) -> None:
        """Create the ACL users of a node from `requirepass` and the `user` directives of its configuration.

        Later changes of `requirepass` update the `default` user. The ACL file is read separately, by `load`.
        """
        self._core, self._pubsub, self._describe_client = core, pubsub, describe_client
        self._config = core.config
        self.catalog = CommandCatalog(core.commands)
        self.log = AclLog()
        self.by_name: dict[str, User] = {
            DEFAULT_USER: create_default_user(self.catalog, core.config.requirepass),
            **{
                name: parse_user_directive(name, rules, core.config, self.catalog) for name, *rules in core.config.user_lines
            },
        }
        """A change replaces the affected `User` objects."""
        self._clients_by_user: dict[str, set[Client]] = {}
        """The clients that are logged in as each user but `default`, or have subscribed as that user."""
        self._users_by_client: dict[Client, set[str]] = {}
        self._credentials: dict[Client, bytes] = {}
        """The digest of the password that a client has logged in with, the launcher's secret, or b"" for a certificate."""
        self.has_unsaved_changes = False
        """Whether a command has changed a user since the start, or since the ACL file was last loaded or saved."""
        self.change_listeners: list[Callable[[], None]] = []
        """Called after the users or `has_unsaved_changes` may have changed."""
        self.are_confirmed: Callable[[], bool] = lambda: True
        """Returns whether the node can rule out that it has missed a change of the cluster's users while it was down."""
        self._unrestricted = _list_unrestricted(self.by_name)
        self._permissions: dict[str, list[SelectorPermissions]] = {}
        """Compiled selectors by user name, built on first use and dropped when the user changes."""
        self._grants: dict[str, object] = {}
        """The same cache in the native engine's form."""
        self._create_grant: Callable[..., object] | None = None
        core.config.on_change("requirepass", self.set_password)

    # Users --------------------------------------------------------------------------------------------------------

    def __iter__(self) -> Iterator[User]:
        """Iterate over the users, sorted by name."""
        return iter(sorted(self.by_name.values(), key=lambda user: to_bytes(user.name)))

    def get(self, name: str) -> User | None:
        """Return the user called `name`, or None."""
        return self.by_name.get(name)

    @property
    def default(self) -> User:
        """The `default` user, whose permissions apply to clients that have not authenticated."""
        return self.by_name[DEFAULT_USER]

    @property
    def _allows_all_channels_by_default(self) -> bool:
        """Whether new users start with access to all pub/sub channels (`acl-pubsub-default allchannels`)."""
        return self._config.acl_pubsub_default == "allchannels"

    def may_act_as_node(self, user: User) -> bool:
        """Return whether `user` is enabled, and is the nodes' own user or may replicate."""
        psync = self.catalog.find_command(b"psync")
        may_replicate = any(selector.commands is None or psync in selector.commands for selector in user.selectors)
        return user.enabled and (may_replicate or user.name == (self._config.masteruser or DEFAULT_USER))

    def format_acl_lines(self) -> list[bytes]:
        """Return one line per user, in the format of ACL LIST and the ACL file."""
        return [b"user %b %b" % (to_bytes(user.name), bytes(user)) for user in self]

    def format_config_lines(self) -> list[str]:
        """Return the arguments of each `user` directive for CONFIG REWRITE; none if users are stored in an `aclfile`."""
        return [] if self._config.aclfile else [to_text(line.partition(b" ")[2]) for line in self.format_acl_lines()]

    def set_user(self, name: bytes, rules: Sequence[bytes]) -> None:
        """Create or modify a user (ACL SETUSER). Either all `rules` are applied or none.

        Raises: CommandError if the name or a rule is invalid.
        """
        if has_spaces(name):
            raise CommandError("ERR Usernames can't contain spaces or null characters")
        text = to_text(name)
        old = self.by_name.get(text)
        user = User(text, all_channels=self._allows_all_channels_by_default) if old is None else old.copy()
        try:
            merged_rules = merge_selector_args(rules)
        except AclRuleError as error:
            raise CommandError(f"ERR {error}") from None
        for rule in merged_rules:
            try:
                user.apply(rule, self.catalog, all_channels=self._allows_all_channels_by_default)
            except AclRuleError as error:
                raise CommandError(f"ERR Error in ACL SETUSER modifier '{to_text(rule)}': {error}") from None
        self._replace_users({text: user}, {text})

    def delete(self, names: Iterable[str]) -> int:
        """Delete users (ACL DELUSER) and disconnect their clients. Return how many of `names` existed."""
        deleted = {name for name in names if name in self.by_name}
        self._replace_users({}, deleted)
        return len(deleted)

    def replace_all(self, users: Mapping[str, User]) -> None:
        """Replace all users (ACL LOAD). A `default` user is created if `users` has none."""
        default = create_default_user(self.catalog, self._config.requirepass)
        self._replace_users({DEFAULT_USER: default, **users}, {*self.by_name, *users})

    def load(self) -> None:
        """Replace all users with those in the ACL file.

        Raises: AclFileError if the file is missing or invalid. Nothing changes in that case.
        """
        from hashslot.node.access import file

        self.replace_all(
            file.load_users(self._config.aclfile, self.catalog, all_channels=self._allows_all_channels_by_default)
        )
        self.has_unsaved_changes = False
        self._notify_listeners()

    def save(self) -> None:
        """Write all users to the ACL file.

        Raises: OSError if the file cannot be written.
        """
        from hashslot.node.access import file

        file.save_users(self._config.aclfile, self.format_acl_lines())
        self.has_unsaved_changes = False
        self._notify_listeners()

    def set_password(self, password: str) -> None:
        """Set the default user's password (`requirepass`). An empty password means `nopass`."""
        user = self.default.copy()
        user.apply(b"resetpass", self.catalog)
        user.apply(b">" + to_bytes(password) if password else b"nopass", self.catalog)
        self._replace_users({DEFAULT_USER: user}, {DEFAULT_USER})

    def _replace_users(self, users: dict[str, User], changed: set[str]) -> None:
        """Replace the users named in `changed` with `users`, deleting those that it lacks, and recheck their clients.

        Clients are disconnected if their user was deleted or they hold a subscription that is no longer allowed to the user
        that made it.
        """
        before = {name: self.by_name[name] for name in changed if name in self.by_name}
        for name in changed - users.keys():
            del self.by_name[name]
        self.by_name.update(users)
        self.has_unsaved_changes |= bool(changed)
        self._unrestricted -= changed
        self._unrestricted |= _list_unrestricted({name: users[name] for name in changed if name in users})
        for name in changed:
            self._permissions.pop(name, None)
            self._grants.pop(name, None)
        for client in self.list_possible_clients(changed):
            if client.is_internal:
                continue
            if is_later("8.12.0", self._core.commands.version):
                _adopt_subscriptions(client)
            owners = _list_subscription_owners(client) & changed
            is_revoked = any(_has_forbidden_subscription(client, before.get(name), users.get(name)) for name in owners)
            if client.user not in changed and not is_revoked:
                continue
            user = self.by_name.get(client.user)
            if user is None:
                client.user = DEFAULT_USER
                client.authenticated = False
                disconnect_client(self._core, self._pubsub, client)
            elif is_revoked:
                disconnect_client(self._core, self._pubsub, client)
            elif client.user == DEFAULT_USER and user.is_open:
                client.authenticated = True  # The default user needs no password, so AUTH is not required.
            self._refresh_client_flags(client)
            client.recheck_fast_path()
        self._notify_listeners()

    def _notify_listeners(self) -> None:
        """Call the `change_listeners`."""
        for listener in self.change_listeners:
            listener()

    # Clients ------------------------------------------------------------------------------------------------------

    def list_possible_clients(self, names: Collection[str]) -> list[Client]:
        """Return the clients that are logged in or have subscribed as one of the users `names`, and possibly others."""
        clients = self._core.clients
        if DEFAULT_USER in names:
            return list(clients.values())
        client_ids = {client.id for name in names for client in self._clients_by_user.get(name, ())}
        return [clients[client_id] for client_id in sorted(client_ids) if client_id in clients]

    def remove_client(self, client: Client) -> None:
        """Forget the users as which `client` has logged in."""
        self._credentials.pop(client, None)
        for name in self._users_by_client.pop(client, ()):
            self._clients_by_user[name].remove(client)
            if not self._clients_by_user[name]:
                del self._clients_by_user[name]

    def is_login_revoked(self, client: Client) -> bool:
        """Return whether `client` is logged in, but could not log in again in the same way."""
        if not client.authenticated or client.is_internal or client.is_primary:
            return False
        user, credential = self.by_name[client.user], self._credentials.get(client)
        if client.is_controller:
            return not is_launcher_login(self._config.launcher_secret_file, CONTROL_USER.encode(), credential or b"")
        return not user.enabled or not (user.needs_no_password or credential == b"" or credential in user.passwords)

    def disconnect_revoked(self) -> None:
        """Close the connections of the clients that could not log in again in the same way."""
        for client in [each for each in self._core.clients.values() if self.is_login_revoked(each)]:
            disconnect_client(self._core, self._pubsub, client)

    def assign_default_user(self, client: Client) -> None:
        """Switch `client`, which has just connected or sent RESET, to the `default` user.

        The client counts as authenticated if that user is enabled and needs no password.
        """
        user = self.by_name[DEFAULT_USER]
        client.user, client.authenticated, client.is_controller = DEFAULT_USER, user.is_open, False
        self._credentials.pop(client, None)
        self._refresh_client_flags(client)

    def _refresh_client_flags(self, client: Client) -> None:
        """Recompute whether the requests of `client` need AUTH or ACL checks, after its login or its user has changed.

        Also sets `client.grant`, the part of the user's permissions that the native engine checks by itself.
        """
        flags = client.slow_path_flags & ~(_UNAUTHENTICATED | _RESTRICTED)
        if not client.authenticated:
            flags |= _UNAUTHENTICATED
        if client.user in self._unrestricted or client.is_controller:
            client.slow_path_flags, client.grant, client.native_safe_flags = flags, None, NATIVE_SAFE_FLAGS
            return
        client.slow_path_flags, client.grant = flags | _RESTRICTED, self._get_native_grant(self.by_name[client.user])
        client.native_safe_flags = NATIVE_SAFE_FLAGS | (0 if client.grant is None else _RESTRICTED)

    def enable_native_grants(self, create_grant: Callable[..., object]) -> None:
        """Let the native engine check simple ACL permissions (commands and key prefixes) without calling Python.

        `create_grant` builds the engine's permission object for a user from the fields of a `GrantSpec`.
        """
        self._create_grant = create_grant

    def _get_native_grant(self, user: User) -> object:
        """Return the native engine's copy of the simple ACL permissions of `user`: allowed commands and key prefixes.

        With it, the engine checks the user's requests without calling Python. It is cached per user. Returns None if
        the native engine is not in use or the user's root selector restricts databases.
        """
        if self._create_grant is None:
            return None
        if user.name not in self._grants:
            spec = build_grant_spec(user.selectors[0], self.catalog.all_commands)
            self._grants[user.name] = None if spec is None else self._create_grant(*spec)
        return self._grants[user.name]

    def authenticate(self, client: Client, name: bytes, password: bytes, args: Args) -> None:
        """Authenticate `client` as the user `name`. `args` is the AUTH or HELLO request, for ACL LOG.

        Raises: CommandError (WRONGPASS) if the user is unknown or disabled, or the password is wrong; and as
        `_check_confirmed` does.
        """
        secret_file = self._config.launcher_secret_file
        if secret_file and is_launcher_login(secret_file, name, password):
            self._set_client_user(client, self.default, password, is_controller=True)
            return
        user = self.by_name.get(to_text(name))
        digest = hash_password(password)
        if user is None or not user.accepts_digest(digest):
            self._log_denial(client, DenialReason.AUTH, args, args[0], to_text(name))
            raise CommandError(errors.WRONG_PASS)
        self._check_confirmed(user)
        self._set_client_user(client, user, digest)

    def _check_confirmed(self, user: User) -> None:
        """Raise CommandError (CLUSTERDOWN) if the cluster may have revoked `user` while this node was down.

        The default user and the nodes' own are exempt, so that an operator can repair a cluster that has lost its majority.
        If neither is enabled, so are the users with whose passwords the nodes then log in to the bus.
        """
        if self.are_confirmed():
            return
        exempt = [name for name in (DEFAULT_USER, self._config.masteruser) if (each := self.get(name)) and each.enabled]
        if not (user.name in exempt if exempt else self.may_act_as_node(user)):
            raise CommandError(errors.USERS_UNCONFIRMED)

    def must_hide_masterauth(self, client: Client) -> bool:
        """Return whether `masterauth` is the launcher's secret, and `client` has not logged in with that.

        `masteruser` alone does not tell, because CONFIG SET can change it.
        """
        config = self._config
        if not config.masterauth or client.is_controller or client.user == CONTROL_USER:
            return False
        secret, stand_in = to_bytes(config.masterauth), self.by_name.get(CONTROL_USER)
        return (
            config.masteruser == CONTROL_USER
            or is_launcher_login(config.launcher_secret_file, CONTROL_USER.encode(), secret)
            or (stand_in is not None and stand_in.accepts_password(secret))
        )

    def authenticate_by_certificate(self, client: Client, name: str) -> bool:
        """Authenticate `client` as the user `name` from its TLS certificate.

        Return False if the user is unknown or disabled. Raises: CommandError as `_check_confirmed` does.
        """
        user = self.by_name.get(name)
        if user is None or not user.enabled:
            return False
        self._check_confirmed(user)
        self._set_client_user(client, user, b"")
        return True

    def log_certificate_failure(self, client: Client, name: str) -> None:
        """Record a failed login in ACL LOG: the TLS certificate of `client` names the unknown or disabled user `name`."""
        self._log_denial(client, DenialReason.TLS_CERT, [], b"", name)

    def _set_client_user(self, client: Client, user: User, credential: bytes, *, is_controller: bool = False) -> None:
        """Mark `client` as authenticated as `user` by `credential`. The user's rules do not apply if it `is_controller`."""
        client.user, client.authenticated, client.is_controller = user.name, True, is_controller
        if client.subscriptions is None:
            self.remove_client(client)
        self._credentials[client] = credential
        if user.name != DEFAULT_USER:
            self._users_by_client.setdefault(client, set()).add(user.name)
            self._clients_by_user.setdefault(user.name, set()).add(client)
        self._refresh_client_flags(client)

    # Requests -----------------------------------------------------------------------------------------------------

    def get_permissions(self, user: User) -> list[SelectorPermissions]:
        """Return the ACL selectors of `user` with their key patterns compiled for checking requests. Cached per user."""
        compiled = self._permissions.get(user.name)
        if compiled is None:
            compiled = self._permissions[user.name] = [SelectorPermissions(selector) for selector in user.selectors]
        return compiled

    def find_denial(self, client: Client, command: Command, args: Args) -> Denial | None:
        """Return why the client's user may not run this request, or None if it may."""
        return permissions.find_denial(
            self.get_permissions(self.by_name[client.user]), command, args, self._get_database_scope(client)
        )

    def _get_database_scope(self, client: Client) -> DatabaseScope:
        """Return the number of the database that the client's next request runs in, and the node's database count.

        A SELECT that is queued in MULTI is taken into account.
        """
        transaction = client.transaction
        selected = None if transaction is None else transaction.selected
        return DatabaseScope(client.database.index if selected is None else selected, len(self._core.databases))

    def check_permissions(self, client: Client, command: Command, args: Args) -> None:
        """Raise CommandError (NOPERM) if the ACL user of `client` may not run the request `args`, and add that to ACL LOG.

        If the request is an allowed SELECT inside MULTI, the requests queued after it are checked against the database
        that it selects.
        """
        if request_denial := self.find_denial(client, command, args):
            raise CommandError("NOPERM " + self._record_denial(client, command, args, request_denial))
        transaction = client.transaction
        if command.name == "select" and transaction is not None and transaction.requests is not None:
            transaction.selected = parse_int(args[1])

    def check_script_permissions(self, client: Client, command: Command, args: Args, script_command: bytes) -> None:
        """Like `check_permissions`, for a command in a script that `client` has sent with `script_command`."""
        if request_denial := self.find_denial(client, command, args):
            reason = self._record_denial(client, command, args, request_denial, "lua", [script_command])
            raise CommandError(f"ERR ACL failure in script: {reason}")

    def can_read_all_keys(self, client: Client, args: Args) -> bool:
        """Return whether one ACL selector of the client's user both allows the request `args` and may read every key.

        SORT needs this for BY and GET, whose keys are not known in advance.
        """
        command, scope = self._core.commands.resolve(args), self._get_database_scope(client)
        selectors = self.get_permissions(self.by_name[client.user])
        return any(
            selector.can_read_all_keys and selector.find_denial(command, args, scope) is None for selector in selectors
        )

    def can_access_prefixes(self, client: Client, prefixes: Iterable[bytes], access: int) -> bool:
        """Return whether the client's user has `access` (READ and WRITE bits) to all keys that begin with the `prefixes`."""
        if not client.slow_path_flags & int(SlowPathFlags.RESTRICTED) or client.is_primary:
            return True
        selectors = self.get_permissions(self.by_name[client.user])
        return all(any(selector.allows_prefix(prefix, access) for selector in selectors) for prefix in prefixes)

    def filter_readable_keys(self, client: Client, keys: list[bytes]) -> list[bytes]:
        """Return those of `keys` that the client's user may read, for BCAST. Before Redis 8.10, all were reported."""
        if not client.slow_path_flags & _RESTRICTED or is_later("8.10.0", self._core.commands.version):
            return keys
        selectors = self.get_permissions(self.by_name[client.user])
        return [key for key in keys if any(selector.allows_key(key, READ) for selector in selectors)]

    def find_selectors(self, client: Client, args: Args) -> list[SelectorPermissions]:
        """Return the ACL selectors of the client's user that allow the request `args`, to check keys that it finds later."""
        command, scope = self._core.commands.resolve(args), self._get_database_scope(client)
        selectors = self.get_permissions(self.by_name[client.user])
        return [selector for selector in selectors if selector.find_denial(command, args, scope) is None]

    def recheck_queued(self, client: Client, command: Command, args: Args) -> CommandError | None:
        """Check a queued request again at EXEC.

        Return the NOPERM error if the ACL has changed to deny it, otherwise None.
        """
        request_denial = self.find_denial(client, command, args)
        if request_denial is None:
            return None
        message = self._record_denial(client, command, args, request_denial, "multi", [b"exec"])
        reason = _CHANGED_RULE_REASONS.get(request_denial.reason, message)
        error = CommandError(f"NOPERM {_RULES_CHANGED}{reason}")
        self._core.stats.record_error(error.code)
        return error

    def _record_denial(
        self, client: Client, command: Command, args: Args, denial: Denial, context: str = "", outer: Args | None = None
    ) -> str:
        """Record in ACL LOG and the statistics that the request `args` of `client` failed an ACL check with `denial`.

        Returns the error message for the client, without its NOPERM prefix. `context` overrides the log entry's context
        field, which is otherwise "toplevel" or "multi". `outer` is the EXEC or EVAL request that `args` is part of.
        """
        names_argument = denial.arg_index and denial.reason is not DenialReason.COMMAND
        self._log_denial(
            client,
            denial.reason,
            outer or args,
            args[denial.arg_index] if names_argument else command.name.encode(),
            client.user,
            context,
        )
        return format_denial(denial, client.user, command)

    def _log_denial(
        self, client: Client, reason: DenialReason, args: Args, object_name: bytes, user: str, context: str = ""
    ) -> None:
        """Add an ACL LOG entry for a denied request or failed login of `client` as `user`, and count it in the statistics.

        `args` is the request, and `object_name` the command, key, channel or database that was denied. `context`
        overrides the entry's context field, which is otherwise "toplevel" or "multi".
        """
        core = self._core
        client.last_request = args[:2]
        reason_name = reason.name.lower().replace("_", "-")
        core.stats.denied[reason_name] = core.stats.denied.get(reason_name, 0) + 1
        queueing = client.transaction is not None and client.transaction.requests is not None
        entry = AclLogEntry(
            reason_name,
            context or ("multi" if queueing else "toplevel"),
            object_name,
            user,
            self._describe_client(client),
            core.now_ms,
        )
        self.log.add(entry, self._config.acllog_max_len)


def format_denial(denial: Denial, user: str, command: Command, args: Args | None = None) -> str:
    """Return the error message, without its NOPERM prefix, that explains why `user` may not run `command`.

    `denial` is the result of the ACL check. The message names the forbidden key, channel or database only if the
    request `args` is given, as for ACL DRYRUN; a denied client is not told the name.
    """
    if denial.reason is DenialReason.COMMAND:
        return f"User {user} has no permissions to run the '{command.name}' command"
    object_kind = _OBJECT_NAMES[denial.reason]
    if args is None:
        return f"No permissions to access {'' if object_kind == 'database' else 'a '}{object_kind}"
    object_name = to_text(args[denial.arg_index])
    description = f"database {object_name}" if object_kind == "database" else f"the '{object_name}' {object_kind}"
    return f"User {user} has no permissions to access {description}"


def _adopt_subscriptions(client: Client) -> None:
    """Attribute all subscriptions of `client` to its current user, as servers before Redis 8.12 do."""
    if client.subscriptions is not None:
        for names in client.subscriptions.names.values():
            names.update(dict.fromkeys(names, client.user))


def _list_subscription_owners(client: Client) -> set[str]:
    """Return the users as which `client` has made its subscriptions. It may have authenticated again since."""
    if client.subscriptions is None:
        return set()
    return {owner for names in client.subscriptions.names.values() for owner in names.values()}


def _has_forbidden_subscription(client: Client, old_user: User | None, new_user: User | None) -> bool:
    """Return whether a subscription that `client` made as `old_user` is forbidden to `new_user`. None is a deleted user."""
    if old_user is None or new_user is None:
        return True
    if client.subscriptions is None or any(selector.channels is None for selector in new_user.selectors):
        return False
    allowed = {pattern: None for selector in new_user.selectors for pattern in selector.channels or ()}
    if all(selector.channels is not None and selector.channels.keys() <= allowed.keys() for selector in old_user.selectors):
        return False
    return any(
        not allows_channel(allowed, name, is_pattern=kind is SubscriptionKind.PATTERN)
        for kind, names in client.subscriptions.names.items()
        for name, owner in names.items()
        if owner == new_user.name
    )
