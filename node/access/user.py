"""An ACL user: its passwords, its selectors and the rules that change them. No I/O."""

from collections.abc import Sequence
from hashlib import sha256
from hmac import compare_digest

from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.selectors import AclRuleError, Selector
from hashslot.node.text.quoting import split_arguments

DEFAULT_USER = "default"
"""Unauthenticated clients act as this user, provided that it needs no password."""

_HASH_SIZE = 64
_HASH_LETTERS = frozenset(b"0123456789abcdef")
_BAD_HASH = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
_NO_SUCH_PASSWORD = "The password you are trying to remove from the user does not exist"
_UNMATCHED = "Unmatched parenthesis in acl selector starting at '{}'."


def hash_password(password: bytes) -> bytes:
    """Return the SHA-256 hex digest of `password`, which is the only form that is stored."""
    return sha256(password).hexdigest().encode()


class User:
    """An ACL user. `selectors` holds the root selector, followed by those given in parentheses."""

    __slots__ = ("enabled", "name", "needs_no_password", "passwords", "sanitize_rule", "selectors")

    def __init__(self, name: str, *, all_channels: bool = False) -> None:
        """Create the ACL user `name` as ACL SETUSER first does: disabled, with no passwords, commands or keys.

        It may use all pub/sub channels if `all_channels` (`acl-pubsub-default`), and otherwise none.
        """
        self.name = name
        self.enabled = False
        self.needs_no_password = False
        self.passwords: dict[bytes, None] = {}
        """SHA-256 digests, in insertion order."""
        self.sanitize_rule = b"sanitize-payload"
        """`sanitize-payload` or `skip-sanitize-payload`. Stored only for compatibility: RESTORE always validates fully."""
        self.selectors = [Selector(all_channels=all_channels)]

    def copy(self) -> User:
        """Return a copy that can be modified independently."""
        other = User(self.name)
        other.enabled, other.needs_no_password = self.enabled, self.needs_no_password
        other.passwords, other.sanitize_rule = dict(self.passwords), self.sanitize_rule
        other.selectors = [selector.copy() for selector in self.selectors]
        return other

    @property
    def is_open(self) -> bool:
        """Whether the user is enabled and needs no password."""
        return self.enabled and self.needs_no_password

    @property
    def allows_everything(self) -> bool:
        """Whether the user has no restrictions, so that its requests need no checks."""
        return any(selector.allows_everything for selector in self.selectors)

    def accepts_password(self, password: bytes) -> bool:
        """Return whether the user is enabled and `password` is valid for it."""
        return self.accepts_digest(hash_password(password))

    def accepts_digest(self, digest: bytes) -> bool:
        """The same for the `hash_password` of a password. The comparison takes constant time."""
        if not self.enabled:
            return False
        if self.needs_no_password:
            return True
        matches = False
        for stored in self.passwords:
            matches |= compare_digest(digest, stored)
        return matches

    # Rules --------------------------------------------------------------------------------------------------------

    def apply(self, rule: bytes, catalog: CommandCatalog, *, all_channels: bool = False) -> None:
        """Apply one ACL SETUSER rule to the user.

        `all_channels` says whether new and reset selectors start with all channels (`acl-pubsub-default`).

        Raises: AclRuleError if the rule is invalid.
        """
        lowered = rule.lower()
        if not rule:
            return
        if lowered in (b"on", b"off"):
            self.enabled = lowered == b"on"
        elif lowered in (b"sanitize-payload", b"skip-sanitize-payload"):
            self.sanitize_rule = lowered
        elif lowered in (b"nopass", b"resetpass"):
            self.needs_no_password = lowered == b"nopass"
            self.passwords.clear()
        elif rule[:1] in (b">", b"#"):
            self.passwords[_parse_password_rule(rule)] = None
            self.needs_no_password = False
        elif rule[:1] in (b"<", b"!"):
            if (digest := _parse_password_rule(rule)) not in self.passwords:
                raise AclRuleError(_NO_SUCH_PASSWORD)
            del self.passwords[digest]
        elif rule[:1] == b"(" and rule[-1:] == b")":
            selector = Selector(all_channels=all_channels)
            for part in split_arguments(rule[1:-1]) or ():
                selector.apply(part, catalog)
            self.selectors.append(selector)
        elif lowered == b"clearselectors":
            del self.selectors[1:]
        elif lowered == b"reset":
            self._reset(all_channels)
        else:
            self.selectors[0].apply(rule, catalog)

    def _reset(self, all_channels: bool) -> None:
        """Apply the ACL rule `reset`: disable the user, and remove all its passwords, selectors, commands and keys.

        The user may then use all pub/sub channels if `all_channels`, and otherwise none.
        """
        fresh = User(self.name, all_channels=all_channels)
        for attribute in self.__slots__:
            setattr(self, attribute, getattr(fresh, attribute))

    # Formatting -------------------------------------------------------------------------------------------------------

    @property
    def flags(self) -> list[bytes]:
        """The flags that ACL GETUSER reports, such as `on` and `nopass`."""
        names = [b"on" if self.enabled else b"off"]
        if self.needs_no_password:
            names.append(b"nopass")
        return [*names, self.sanitize_rule]

    def __bytes__(self) -> bytes:
        """Return all rules as one line, in the format of the ACL file."""
        first, *others = map(bytes, self.selectors)
        passwords = [b"#" + digest for digest in self.passwords]
        return b" ".join([*self.flags, *passwords, first, *(b"(" + selector + b")" for selector in others)])


def _parse_password_rule(rule: bytes) -> bytes:
    """Return the password hash that a `>password`, `<password`, `#hash` or `!hash` rule refers to.

    Raises: AclRuleError if a hash is malformed.
    """
    if rule[:1] in (b">", b"<"):
        return hash_password(rule[1:])
    if len(rule) != _HASH_SIZE + 1 or not _HASH_LETTERS.issuperset(rule[1:]):
        raise AclRuleError(_BAD_HASH)
    return rule[1:]


def merge_selector_args(rules: Sequence[bytes]) -> list[bytes]:
    """Return `rules` with each parenthesized selector that spans several arguments joined into one rule.

    Raises: AclRuleError if a parenthesis is not closed.
    """
    merged: list[bytes] = []
    opened: list[bytes] = []
    for rule in rules:
        if opened or (rule[:1] == b"(" and rule[-1:] != b")"):
            opened.append(rule)
            if rule[-1:] == b")":
                merged.append(b" ".join(opened))
                opened = []
        else:
            merged.append(rule)
    if opened:
        raise AclRuleError(_UNMATCHED.format(opened[0].decode("utf-8", "surrogateescape")))
    return merged
