"""The file that `aclfile` names: a user a line, and nothing else, since ACL SAVE writes it anew. I/O."""

from __future__ import annotations

from pathlib import Path

from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.selectors import UNKNOWN, AclRuleError, has_spaces
from hashslot.node.access.user import User, merge_selector_args
from hashslot.node.persistence.files import write_atomically
from hashslot.node.text.encodings import normalize_text


class AclFileError(Exception):
    """Users that can not be had from `aclfile`; the text names each line that is wrong, and why."""


def load_users(path: str, catalogue: CommandCatalog, *, all_channels: bool) -> dict[str, User]:
    """The users of a file. FileError when a line is wrong, or there is no such file."""
    try:
        text = normalize_text(Path(path).read_bytes())
    except OSError as error:
        raise AclFileError(f"Error loading ACLs, opening file '{path}': {error.strerror}") from None
    users: dict[str, User] = {}
    errors: list[str] = []
    for number, line in enumerate(text.split(b"\n"), 1):
        words = line.strip(b" \t\r\n").split(b" ")
        if words != [b""]:
            errors += _parse_user_line(words, f"{path}:{number}", users, catalogue, all_channels=all_channels)
    if errors:
        raise AclFileError("".join(errors))
    return users


def _parse_user_line(
    words: list[bytes], place: str, users: dict[str, User], catalogue: CommandCatalog, *, all_channels: bool
) -> list[str]:
    """Add the user of a line. Returns what is wrong with it."""
    if words[0] != b"user" or len(words) < 2:
        return [f"{place} should start with user keyword followed by the username. "]
    name = words[1].decode("utf-8", "surrogateescape")
    if has_spaces(words[1]):
        return [f"'{place}: username '{name}' contains invalid characters. "]
    if name in users:
        return [f"WARNING: Duplicate user '{name}' found on line {place.rpartition(':')[2]}. "]
    user = users[name] = User(name, all_channels=all_channels)
    try:
        rules = merge_selector_args(words[2:])
    except AclRuleError:
        return [f"{place}: Unmatched parenthesis in selector definition."]
    errors: list[str] = []
    for rule in rules:
        try:
            user.apply(rule.strip(b"\t\r\n"), catalogue, all_channels=all_channels)
        except AclRuleError as error:
            shown = rule.decode("utf-8", "surrogateescape")
            # A rule about a password is not shown.
            known = f"Error in applying operation '{shown}': {error}. " if str(error) == UNKNOWN else f"{error}. "
            errors.append(f"{place}: {known}")
    return errors


def save_users(path: str, lines: list[bytes]) -> None:
    """Replace the file by these lines. OSError, with the old file intact."""
    write_atomically(Path(path).absolute(), b"".join(line + b"\n" for line in lines))
