"""All users of a node, the rights that their clients have by them, and what happens to clients when those change."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from hashslot.node.access import permissions
from hashslot.node.access.catalog import Catalogue
from hashslot.node.access.log import AccessLog, Entry
from hashslot.node.access.native_grants import quick
from hashslot.node.access.permissions import Denial, Place, Reason, Rights, allows_channel
from hashslot.node.access.selectors import RuleError, has_spaces
from hashslot.node.access.user import DEFAULT, User, joined
from hashslot.node.clients.disconnect import hang_up
from hashslot.node.engine import errors
from hashslot.node.engine.client import Client, Kind, Unusual
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, Command, CommandTable
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes, to_text
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.access.interfaces import Node

_THINGS = {Reason.KEY: "key", Reason.CHANNEL: "channel", Reason.DATABASE: "database"}
_CHANGED = (
    "ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer "
    "allowed for the following reason: "
)


def everybody(catalogue: Catalogue, password: str = "") -> User:
    """The default user as long as nobody has said anything else: `requirepass` is its password."""
    user = User(DEFAULT)
    for rule in (b"on", b"allkeys", b"allchannels", b"allcommands", b">" + to_bytes(password) if password else b"nopass"):
        user.apply(rule, catalogue)
    return user


def declared(name: str, rules: Sequence[str], config: Config, catalogue: Catalogue) -> User:
    """The user of a `user` line. RuleError when there can be none."""
    if has_spaces(to_bytes(name)):
        raise RuleError("its name has a space")
    all_channels = config.acl_pubsub_default == "allchannels"
    user = User(name, all_channels=all_channels)
    for rule in joined([to_bytes(rule) for rule in rules]):
        user.apply(rule, catalogue, all_channels=all_channels)
    return user


def reason_against(commands: CommandTable, config: Config, name: str, rules: Sequence[str]) -> str | None:
    """Why a node can not start with this `user` line; None when it can."""
    if config.aclfile:
        return f"Users are defined here and in an aclfile ({config.aclfile}): define all of them in one place"
    try:
        declared(name, rules, config, Catalogue(commands))
    except RuleError as error:
        return f"Error in user declaration '{name}': {error}"
    return None


class Users:
    """Clients know their user by name."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._config = node.config
        self.catalogue = Catalogue(node.commands)
        self.log = AccessLog()
        self.by_name: Mapping[str, User] = {
            DEFAULT: everybody(self.catalogue, node.config.requirepass),
            **{name: declared(name, rules, node.config, self.catalogue) for name, *rules in node.config.user_lines},
        }
        """A change makes another dict, with others in place of the users that it is about."""
        self._rights: dict[str, list[Rights]] = {}
        """Of users that were asked about since they were changed."""
        self._grants: dict[str, object] = {}
        """The same as the native engine has it."""
        self._make_grant: Callable[..., object] | None = None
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
        return self.by_name[DEFAULT]

    @property
    def _all_channels(self) -> bool:
        return self._config.acl_pubsub_default == "allchannels"

    def lines(self) -> list[bytes]:
        """Each user as a file has it."""
        return [b"user %b %b" % (to_bytes(user.name), bytes(user)) for user in self]

    def lines_of_configuration(self) -> list[str]:
        """What CONFIG REWRITE writes behind `user`: nothing where they have a file of their own."""
        return [] if self._config.aclfile else [to_text(line.partition(b" ")[2]) for line in self.lines()]

    def change(self, name: bytes, rules: Sequence[bytes]) -> None:
        """ACL SETUSER: all of the rules or none. CommandError with the first that is wrong."""
        if has_spaces(name):
            raise CommandError("ERR Usernames can't contain spaces or null characters")
        text = to_text(name)
        old = self.by_name.get(text)
        user = User(text, all_channels=self._all_channels) if old is None else old.copy()
        try:
            whole = joined(rules)
        except RuleError as error:
            raise CommandError(f"ERR {error}") from None
        for rule in whole:
            try:
                user.apply(rule, self.catalogue, all_channels=self._all_channels)
            except RuleError as error:
                raise CommandError(f"ERR Error in ACL SETUSER modifier '{to_text(rule)}': {error}") from None
        self._replace({**self.by_name, text: user}, {text})

    def delete(self, names: Iterable[str]) -> int:
        """ACL DELUSER. Their clients are disconnected. Returns how many there were."""
        gone = {name for name in names if name in self.by_name}
        self._replace({name: user for name, user in self.by_name.items() if name not in gone}, gone)
        return len(gone)

    def replace_all(self, users: Mapping[str, User]) -> None:
        """ACL LOAD: there are these, and the default one in any case."""
        default = everybody(self.catalogue, self._config.requirepass)
        self._replace({DEFAULT: default, **users}, {*self.by_name, *users})

    def load(self) -> None:
        """Have the users that are in the file. FileError when it is wrong, and nothing has changed."""
        from hashslot.node.access import file

        self.replace_all(file.load(self._config.aclfile, self.catalogue, all_channels=self._all_channels))

    def save(self) -> None:
        """Write the users into the file. OSError."""
        from hashslot.node.access import file

        file.save(self._config.aclfile, self.lines())

    def set_password(self, password: str) -> None:
        """`requirepass` is the default user's password; empty: it needs none."""
        user = self.default.copy()
        user.apply(b"resetpass", self.catalogue)
        user.apply(b">" + to_bytes(password) if password else b"nopass", self.catalogue)
        self._replace({**self.by_name, DEFAULT: user}, {DEFAULT})

    def _replace(self, users: dict[str, User], changed: set[str]) -> None:
        """Some users are others from now on, or gone, and so are their clients' rights."""
        before, self.by_name = self.by_name, users
        for name in changed:
            self._rights.pop(name, None)
            self._grants.pop(name, None)
        for client in list(self._node.clients.values()):
            if client.user not in changed or client.is_primary:
                continue
            user = users.get(client.user)
            if user is None:
                client.user = DEFAULT
                client.authenticated = False
                hang_up(self._node, client)
            elif _listens_without_right(client, before[client.user], user):
                hang_up(self._node, client)
            elif client.user == DEFAULT and user.is_open:
                client.authenticated = True  # Without a password nobody has to log in any more.
            self._mark(client)
            client.reconsider()

    # Clients ------------------------------------------------------------------------------------------------------

    def welcome(self, client: Client) -> None:
        """A client has come, or begins anew (RESET): it has the default user's rights, if that needs no password."""
        user = self.by_name[DEFAULT]
        client.user, client.authenticated = DEFAULT, user.is_open
        self._mark(client)

    def _mark(self, client: Client) -> None:
        user = self.by_name[client.user]
        client.mark(Unusual.UNAUTHENTICATED, not client.authenticated)
        client.mark(Unusual.RESTRICTED, not user.allows_everything)
        client.grant = None if user.allows_everything else self._grant(user)
        client.harmless = int(Unusual.READONLY if client.grant is None else Unusual.READONLY | Unusual.RESTRICTED)

    def grant_natively(self, make: Callable[..., object]) -> None:
        """The native engine looks after what it can of users' rights: `make` takes the fields of a `Quick`."""
        self._make_grant = make

    def _grant(self, user: User) -> object:
        """What the native engine may do for a user without asking; None for nothing."""
        if self._make_grant is None:
            return None
        if user.name not in self._grants:
            found = quick(user.selectors[0], self.catalogue.everything)
            self._grants[user.name] = None if found is None else self._make_grant(*found)
        return self._grants[user.name]

    def log_in(self, client: Client, name: bytes, password: bytes, args: Args) -> None:
        """AUTH, and HELLO with AUTH: args says which. CommandError WRONGPASS."""
        user = self.by_name.get(to_text(name))
        if user is None or not user.accepts(password):
            self._note(client, Reason.AUTH, args, args[0], to_text(name))
            raise CommandError(errors.WRONG_PASS)
        self._let_in(client, user)

    def log_in_by_certificate(self, client: Client, name: str) -> bool:
        """Log in a client whose certificate has this name. False when there is no such user, or it is off."""
        user = self.by_name.get(name)
        if user is None or not user.enabled:
            return False
        self._let_in(client, user)
        return True

    def note_certificate(self, client: Client, name: str) -> None:
        """ACL LOG has the name in a certificate that is no user's."""
        self._note(client, Reason.TLS_CERT, [], b"", name)

    def _let_in(self, client: Client, user: User) -> None:
        client.user, client.authenticated = user.name, True
        self._mark(client)

    # Requests -----------------------------------------------------------------------------------------------------

    def rights_of(self, user: User) -> list[Rights]:
        """What each of the user's selectors allows."""
        found = self._rights.get(user.name)
        if found is None:
            found = self._rights[user.name] = [Rights(selector) for selector in user.selectors]
        return found

    def denial(self, client: Client, command: Command, args: Args) -> Denial | None:
        """What keeps a client's user from this request; None when nothing does."""
        return permissions.denial(self.rights_of(self.by_name[client.user]), command, args, self._place(client))

    def _place(self, client: Client) -> Place:
        """Where the next request of a client runs, or would behind what it has queued."""
        transaction = client.transaction
        selected = None if transaction is None else transaction.selected
        return Place(client.database.index if selected is None else selected, len(self._node.databases))

    def check(self, client: Client, command: Command, args: Args) -> None:
        """CommandError when a client's user may not make this request."""
        if found := self.denial(client, command, args):
            raise CommandError("NOPERM " + self.refuse(client, command, args, found))
        transaction = client.transaction
        if command.name == "select" and transaction is not None and transaction.queued is not None:
            transaction.selected = parse_int(args[1])

    def reads_every_key(self, client: Client, args: Args) -> bool:
        """Whether a client's user may make this request if it reads keys that nobody can tell before (SORT's BY and GET)."""
        command, place = self._node.commands.resolve(args), self._place(client)
        given = self.rights_of(self.by_name[client.user])
        return any(one.reads_every_key and one.denial(command, args, place) is None for one in given)

    def refusal_of_queued(self, client: Client, command: Command, args: Args) -> CommandError | None:
        """The error when a client's user may no longer make a request that was queued; None when it may."""
        found = self.denial(client, command, args)
        if found is None:
            return None
        error = CommandError(f"NOPERM {_CHANGED}{self.refuse(client, command, args, found, 'multi')}")
        self._node.stats.error(error.code)
        return error

    def refuse(self, client: Client, command: Command, args: Args, found: Denial, context: str = "") -> str:
        """Note that this was refused. Returns the error without its code."""
        named = found.at and found.reason is not Reason.COMMAND
        self._note(client, found.reason, args, args[found.at] if named else command.name.encode(), client.user, context)
        return explained(found, client.user, command)

    def _note(self, client: Client, reason: Reason, args: Args, what: bytes, user: str, context: str = "") -> None:
        node = self._node
        client.last_request = args[:2]
        word = reason.name.lower().replace("_", "-")
        node.stats.denied[word] = node.stats.denied.get(word, 0) + 1
        queueing = client.transaction is not None and client.transaction.queued is not None
        entry = Entry(word, context or ("multi" if queueing else "toplevel"), what, user, node.describe(client), node.now_ms)
        self.log.add(entry, self._config.acllog_max_len)


def explained(found: Denial, user: str, command: Command, args: Args | None = None) -> str:
    """What a denial says to people. args: to name the key or channel, too, which who is refused is not told."""
    if found.reason is Reason.COMMAND:
        return f"User {user} has no permissions to run the '{command.name}' command"
    thing = _THINGS[found.reason]
    if args is None:
        return f"No permissions to access {'' if thing == 'database' else 'a '}{thing}"
    what = to_text(args[found.at])
    named = f"database {what}" if thing == "database" else f"the '{what}' {thing}"
    return f"User {user} has no permissions to access {named}"


def _listens_without_right(client: Client, before: User, now: User) -> bool:
    """Whether a client is subscribed to what its user may not listen to any more."""
    if client.subscriptions is None or any(one.channels is None for one in now.selectors):
        return False
    allowed = {pattern: None for one in now.selectors for pattern in one.channels or ()}
    if all(one.channels is not None and one.channels.keys() <= allowed.keys() for one in before.selectors):
        return False
    return any(
        not allows_channel(allowed, name, is_pattern=kind is Kind.PATTERN)
        for kind, names in client.subscriptions.names.items()
        for name in names
    )
