"""A user: how to log in as one, and the rules that make one. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.selectors import AclRuleError, Selector
from hashslot.node.text.quoting import split_arguments

DEFAULT_USER = "default"
"""Whose rights clients have that have not logged in, as long as this user needs no password."""

_HASH_SIZE = 64
_HASH_LETTERS = frozenset(b"0123456789abcdef")
_BAD_HASH = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
_NO_SUCH_PASSWORD = "The password you are trying to remove from the user does not exist"
_UNMATCHED = "Unmatched parenthesis in acl selector starting at '{}'."


def hash_password(password: bytes) -> bytes:
    """What is kept of a password."""
    from hashlib import sha256

    return sha256(password).hexdigest().encode()


class User:
    """selectors: the user's own, and those in parentheses behind it."""

    __slots__ = ("enabled", "name", "needs_no_password", "passwords", "sanitize_rule", "selectors")

    def __init__(self, name: str, *, all_channels: bool = False) -> None:
        self.name = name
        self.enabled = False
        self.needs_no_password = False
        self.passwords: dict[bytes, None] = {}
        """Their hashes."""
        self.sanitize_rule = b"sanitize-payload"
        """The rule on what RESTORE takes. It is kept for other servers: here payloads are always checked in full."""
        self.selectors = [Selector(all_channels=all_channels)]

    def copy(self) -> User:
        """One that can be changed without this one."""
        other = User(self.name)
        other.enabled, other.needs_no_password = self.enabled, self.needs_no_password
        other.passwords, other.sanitize_rule = dict(self.passwords), self.sanitize_rule
        other.selectors = [one.copy() for one in self.selectors]
        return other

    @property
    def is_open(self) -> bool:
        """Whether everybody has this user's rights without a word."""
        return self.enabled and self.needs_no_password

    @property
    def allows_everything(self) -> bool:
        """Whether there is nothing to ask about a request."""
        return any(one.allows_everything for one in self.selectors)

    def accepts_password(self, password: bytes) -> bool:
        """Whether this password is one of the user's. It takes as long for each that is wrong."""
        if not self.enabled:
            return False
        if self.needs_no_password:
            return True
        from hmac import compare_digest

        given, found = hash_password(password), False
        for known in self.passwords:
            found |= compare_digest(given, known)
        return found

    # Rules --------------------------------------------------------------------------------------------------------

    def apply(self, rule: bytes, catalogue: CommandCatalog, *, all_channels: bool = False) -> None:
        """Change what the rule says. RuleError when it is none. all_channels: `acl-pubsub-default`, for what begins anew."""
        word = rule.lower()
        if not rule:
            return
        if word in (b"on", b"off"):
            self.enabled = word == b"on"
        elif word in (b"sanitize-payload", b"skip-sanitize-payload"):
            self.sanitize_rule = word
        elif word in (b"nopass", b"resetpass"):
            self.needs_no_password = word == b"nopass"
            self.passwords.clear()
        elif rule[:1] in (b">", b"#"):
            self.passwords[_parse_password_rule(rule)] = None
            self.needs_no_password = False
        elif rule[:1] in (b"<", b"!"):
            if (known := _parse_password_rule(rule)) not in self.passwords:
                raise AclRuleError(_NO_SUCH_PASSWORD)
            del self.passwords[known]
        elif rule[:1] == b"(" and rule[-1:] == b")":
            selector = Selector(all_channels=all_channels)
            for part in split_arguments(rule[1:-1]) or ():
                selector.apply(part, catalogue)
            self.selectors.append(selector)
        elif word == b"clearselectors":
            del self.selectors[1:]
        elif word == b"reset":
            self._reset(all_channels)
        else:
            self.selectors[0].apply(rule, catalogue)

    def _reset(self, all_channels: bool) -> None:
        fresh = User(self.name, all_channels=all_channels)
        for attribute in self.__slots__:
            setattr(self, attribute, getattr(fresh, attribute))

    # As text ------------------------------------------------------------------------------------------------------

    @property
    def flags(self) -> list[bytes]:
        """What is told of a user in one word each."""
        words = [b"on" if self.enabled else b"off"]
        if self.needs_no_password:
            words.append(b"nopass")
        return [*words, self.sanitize_rule]

    def __bytes__(self) -> bytes:
        """All rules in one line, as a file has them."""
        first, *others = map(bytes, self.selectors)
        passwords = [b"#" + known for known in self.passwords]
        return b" ".join([*self.flags, *passwords, first, *(b"(" + one + b")" for one in others)])


def _parse_password_rule(rule: bytes) -> bytes:
    """The hash that a rule about a password means."""
    if rule[:1] in (b">", b"<"):
        return hash_password(rule[1:])
    if len(rule) != _HASH_SIZE + 1 or not _HASH_LETTERS.issuperset(rule[1:]):
        raise AclRuleError(_BAD_HASH)
    return rule[1:]


def merge_selector_args(rules: Sequence[bytes]) -> list[bytes]:
    """The rules with each selector as one, also where its words came apart. RuleError when one has no end."""
    found: list[bytes] = []
    opened: list[bytes] = []
    for rule in rules:
        if opened or (rule[:1] == b"(" and rule[-1:] != b")"):
            opened.append(rule)
            if rule[-1:] == b")":
                found.append(b" ".join(opened))
                opened = []
        else:
            found.append(rule)
    if opened:
        raise AclRuleError(_UNMATCHED.format(opened[0].decode("utf-8", "surrogateescape")))
    return found
