"""All users of a node, the rights that their clients have by them, and what happens to clients when those change."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from hashslot.node.access import permissions
from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.log import AclLog, AclLogEntry
from hashslot.node.access.native_grants import build_grant_spec
from hashslot.node.access.permissions import DatabaseScope, Denial, DenialReason, SelectorPermissions, allows_channel
from hashslot.node.access.selectors import AclRuleError, has_spaces
from hashslot.node.access.user import DEFAULT_USER, User, merge_selector_args
from hashslot.node.clients.disconnect import disconnect_client
from hashslot.node.engine import errors
from hashslot.node.engine.client import Client, SlowPathFlags, SubscriptionKind
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, Command, CommandTable
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes, to_text
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.access.interfaces import Node

_OBJECT_NAMES = {DenialReason.KEY: "key", DenialReason.CHANNEL: "channel", DenialReason.DATABASE: "database"}
_RULES_CHANGED = (
    "ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer "
    "allowed for the following reason: "
)


def create_default_user(catalogue: CommandCatalog, password: str = "") -> User:
    """The default user as long as nobody has said anything else: `requirepass` is its password."""
    user = User(DEFAULT_USER)
    for rule in (b"on", b"allkeys", b"allchannels", b"allcommands", b">" + to_bytes(password) if password else b"nopass"):
        user.apply(rule, catalogue)
    return user


def parse_user_directive(name: str, rules: Sequence[str], config: Config, catalogue: CommandCatalog) -> User:
    """The user of a `user` line. RuleError when there can be none."""
    if has_spaces(to_bytes(name)):
        raise AclRuleError("its name has a space")
    all_channels = config.acl_pubsub_default == "allchannels"
    user = User(name, all_channels=all_channels)
    for rule in merge_selector_args([to_bytes(rule) for rule in rules]):
        user.apply(rule, catalogue, all_channels=all_channels)
    return user


def validate_user_directive(commands: CommandTable, config: Config, name: str, rules: Sequence[str]) -> str | None:
    """Why a node can not start with this `user` line; None when it can."""
    if config.aclfile:
        return f"Users are defined here and in an aclfile ({config.aclfile}): define all of them in one place"
    try:
        parse_user_directive(name, rules, config, CommandCatalog(commands))
    except AclRuleError as error:
        return f"Error in user declaration '{name}': {error}"
    return None


class Users:
    """Clients know their user by name."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._config = node.config
        self.catalog = CommandCatalog(node.commands)
        self.log = AclLog()
        self.by_name: Mapping[str, User] = {
            DEFAULT_USER: create_default_user(self.catalog, node.config.requirepass),
            **{
                name: parse_user_directive(name, rules, node.config, self.catalog) for name, *rules in node.config.user_lines
            },
        }
        """A change makes another dict, with others in place of the users that it is about."""
        self._permissions: dict[str, list[SelectorPermissions]] = {}
        """Of users that were asked about since they were changed."""
        self._grants: dict[str, object] = {}
        """The same as the native engine has it."""
        self._create_grant: Callable[..., object] | None = None
        node.config.on_change("requirepass", self.set_password)

    # Users --------------------------------------------------------------------------------------------------------

    def __iter__(self) -> Iterator[User]:
        """In the order of their names."""
        return iter(sorted(self.by_name.values(), key=lambda user: to_bytes(user.name)))

    def get(self, name: str) -> User | None:
        """The user of this name."""
        return self.by_name.get(name)

    @property
    def default(self) -> User:
        """The one whose rights clients have that have not logged in."""
        return self.by_name[DEFAULT_USER]

    @property
    def _allows_all_channels_by_default(self) -> bool:
        return self._config.acl_pubsub_default == "allchannels"

    def format_acl_lines(self) -> list[bytes]:
        """Each user as a file has it."""
        return [b"user %b %b" % (to_bytes(user.name), bytes(user)) for user in self]

    def format_config_lines(self) -> list[str]:
        """What CONFIG REWRITE writes behind `user`: nothing where they have a file of their own."""
        return [] if self._config.aclfile else [to_text(line.partition(b" ")[2]) for line in self.format_acl_lines()]

    def set_user(self, name: bytes, rules: Sequence[bytes]) -> None:
        """ACL SETUSER: all of the rules or none. CommandError with the first that is wrong."""
        if has_spaces(name):
            raise CommandError("ERR Usernames can't contain spaces or null characters")
        text = to_text(name)
        old = self.by_name.get(text)
        user = User(text, all_channels=self._allows_all_channels_by_default) if old is None else old.copy()
        try:
            whole = merge_selector_args(rules)
        except AclRuleError as error:
            raise CommandError(f"ERR {error}") from None
        for rule in whole:
            try:
                user.apply(rule, self.catalog, all_channels=self._allows_all_channels_by_default)
            except AclRuleError as error:
                raise CommandError(f"ERR Error in ACL SETUSER modifier '{to_text(rule)}': {error}") from None
        self._replace_users({**self.by_name, text: user}, {text})

    def delete(self, names: Iterable[str]) -> int:
        """ACL DELUSER. Their clients are disconnected. Returns how many there were."""
        gone = {name for name in names if name in self.by_name}
        self._replace_users({name: user for name, user in self.by_name.items() if name not in gone}, gone)
        return len(gone)

    def replace_all(self, users: Mapping[str, User]) -> None:
        """ACL LOAD: there are these, and the default one in any case."""
        default = create_default_user(self.catalog, self._config.requirepass)
        self._replace_users({DEFAULT_USER: default, **users}, {*self.by_name, *users})

    def load(self) -> None:
        """Have the users that are in the file. FileError when it is wrong, and nothing has changed."""
        from hashslot.node.access import file

        self.replace_all(
            file.load_users(self._config.aclfile, self.catalog, all_channels=self._allows_all_channels_by_default)
        )

    def save(self) -> None:
        """Write the users into the file. OSError."""
        from hashslot.node.access import file

        file.save_users(self._config.aclfile, self.format_acl_lines())

    def set_password(self, password: str) -> None:
        """`requirepass` is the default user's password; empty: it needs none."""
        user = self.default.copy()
        user.apply(b"resetpass", self.catalog)
        user.apply(b">" + to_bytes(password) if password else b"nopass", self.catalog)
        self._replace_users({**self.by_name, DEFAULT_USER: user}, {DEFAULT_USER})

    def _replace_users(self, users: dict[str, User], changed: set[str]) -> None:
        """Some users are others from now on, or gone, and so are their clients' rights."""
        before, self.by_name = self.by_name, users
        for name in changed:
            self._permissions.pop(name, None)
            self._grants.pop(name, None)
        for client in list(self._node.clients.values()):
            if client.user not in changed or client.is_primary:
                continue
            user = users.get(client.user)
            if user is None:
                client.user = DEFAULT_USER
                client.authenticated = False
                disconnect_client(self._node, client)
            elif _has_forbidden_subscription(client, before[client.user], user):
                disconnect_client(self._node, client)
            elif client.user == DEFAULT_USER and user.is_open:
                client.authenticated = True  # Without a password nobody has to log in any more.
            self._refresh_client_flags(client)
            client.recheck_fast_path()

    # Clients ------------------------------------------------------------------------------------------------------

    def assign_default_user(self, client: Client) -> None:
        """A client has come, or begins anew (RESET): it has the default user's rights, if that needs no password."""
        user = self.by_name[DEFAULT_USER]
        client.user, client.authenticated = DEFAULT_USER, user.is_open
        self._refresh_client_flags(client)

    def _refresh_client_flags(self, client: Client) -> None:
        user = self.by_name[client.user]
        client.set_slow_path_flag(SlowPathFlags.UNAUTHENTICATED, not client.authenticated)
        client.set_slow_path_flag(SlowPathFlags.RESTRICTED, not user.allows_everything)
        client.grant = None if user.allows_everything else self._get_native_grant(user)
        client.native_safe_flags = int(
            SlowPathFlags.READONLY if client.grant is None else SlowPathFlags.READONLY | SlowPathFlags.RESTRICTED
        )

    def enable_native_grants(self, make: Callable[..., object]) -> None:
        """The native engine looks after what it can of users' rights: `make` takes the fields of a `Quick`."""
        self._create_grant = make

    def _get_native_grant(self, user: User) -> object:
        """What the native engine may do for a user without asking; None for nothing."""
        if self._create_grant is None:
            return None
        if user.name not in self._grants:
            found = build_grant_spec(user.selectors[0], self.catalog.all_commands)
            self._grants[user.name] = None if found is None else self._create_grant(*found)
        return self._grants[user.name]

    def authenticate(self, client: Client, name: bytes, password: bytes, args: Args) -> None:
        """AUTH, and HELLO with AUTH: args says which. CommandError WRONGPASS."""
        user = self.by_name.get(to_text(name))
        if user is None or not user.accepts_password(password):
            self._log_denial(client, DenialReason.AUTH, args, args[0], to_text(name))
            raise CommandError(errors.WRONG_PASS)
        self._set_client_user(client, user)

    def authenticate_by_certificate(self, client: Client, name: str) -> bool:
        """Log in a client whose certificate has this name. False when there is no such user, or it is off."""
        user = self.by_name.get(name)
        if user is None or not user.enabled:
            return False
        self._set_client_user(client, user)
        return True

    def log_certificate_failure(self, client: Client, name: str) -> None:
        """ACL LOG has the name in a certificate that is no user's."""
        self._log_denial(client, DenialReason.TLS_CERT, [], b"", name)

    def _set_client_user(self, client: Client, user: User) -> None:
        client.user, client.authenticated = user.name, True
        self._refresh_client_flags(client)

    # Requests -----------------------------------------------------------------------------------------------------

    def get_permissions(self, user: User) -> list[SelectorPermissions]:
        """What each of the user's selectors allows."""
        found = self._permissions.get(user.name)
        if found is None:
            found = self._permissions[user.name] = [SelectorPermissions(selector) for selector in user.selectors]
        return found

    def find_denial(self, client: Client, command: Command, args: Args) -> Denial | None:
        """What keeps a client's user from this request; None when nothing does."""
        return permissions.find_denial(
            self.get_permissions(self.by_name[client.user]), command, args, self._get_database_scope(client)
        )

    def _get_database_scope(self, client: Client) -> DatabaseScope:
        """Where the next request of a client runs, or would behind what it has queued."""
        transaction = client.transaction
        selected = None if transaction is None else transaction.selected
        return DatabaseScope(client.database.index if selected is None else selected, len(self._node.databases))

    def check_permissions(self, client: Client, command: Command, args: Args) -> None:
        """CommandError when a client's user may not make this request."""
        if found := self.find_denial(client, command, args):
            raise CommandError("NOPERM " + self.record_denial(client, command, args, found))
        transaction = client.transaction
        if command.name == "select" and transaction is not None and transaction.queued is not None:
            transaction.selected = parse_int(args[1])

    def can_read_all_keys(self, client: Client, args: Args) -> bool:
        """Whether a client's user may make this request if it reads keys that nobody can tell before (SORT's BY and GET)."""
        command, place = self._node.commands.resolve(args), self._get_database_scope(client)
        given = self.get_permissions(self.by_name[client.user])
        return any(one.can_read_all_keys and one.find_denial(command, args, place) is None for one in given)

    def recheck_queued(self, client: Client, command: Command, args: Args) -> CommandError | None:
        """The error when a client's user may no longer make a request that was queued; None when it may."""
        found = self.find_denial(client, command, args)
        if found is None:
            return None
        error = CommandError(f"NOPERM {_RULES_CHANGED}{self.record_denial(client, command, args, found, 'multi')}")
        self._node.stats.record_error(error.code)
        return error

    def record_denial(self, client: Client, command: Command, args: Args, found: Denial, context: str = "") -> str:
        """Note that this was refused. Returns the error without its code."""
        named = found.arg_index and found.reason is not DenialReason.COMMAND
        self._log_denial(
            client, found.reason, args, args[found.arg_index] if named else command.name.encode(), client.user, context
        )
        return format_denial(found, client.user, command)

    def _log_denial(
        self, client: Client, reason: DenialReason, args: Args, what: bytes, user: str, context: str = ""
    ) -> None:
        node = self._node
        client.last_request = args[:2]
        word = reason.name.lower().replace("_", "-")
        node.stats.denied[word] = node.stats.denied.get(word, 0) + 1
        queueing = client.transaction is not None and client.transaction.queued is not None
        entry = AclLogEntry(
            word, context or ("multi" if queueing else "toplevel"), what, user, node.describe_client(client), node.now_ms
        )
        self.log.add(entry, self._config.acllog_max_len)


def format_denial(found: Denial, user: str, command: Command, args: Args | None = None) -> str:
    """What a denial says to people. args: to name the key or channel, too, which who is refused is not told."""
    if found.reason is DenialReason.COMMAND:
        return f"User {user} has no permissions to run the '{command.name}' command"
    thing = _OBJECT_NAMES[found.reason]
    if args is None:
        return f"No permissions to access {'' if thing == 'database' else 'a '}{thing}"
    what = to_text(args[found.arg_index])
    named = f"database {what}" if thing == "database" else f"the '{what}' {thing}"
    return f"User {user} has no permissions to access {named}"


def _has_forbidden_subscription(client: Client, before: User, now: User) -> bool:
    """Whether a client is subscribed to what its user may not listen to any more."""
    if client.subscriptions is None or any(one.channels is None for one in now.selectors):
        return False
    allowed = {pattern: None for one in now.selectors for pattern in one.channels or ()}
    if all(one.channels is not None and one.channels.keys() <= allowed.keys() for one in before.selectors):
        return False
    return any(
        not allows_channel(allowed, name, is_pattern=kind is SubscriptionKind.PATTERN)
        for kind, names in client.subscriptions.names.items()
        for name in names
    )
