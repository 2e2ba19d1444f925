"""Read and write the ACL file (`aclfile`). Performs I/O: files.

The file holds one user per line. Lines that start with `#` are comments, which ACL SAVE does not preserve.
"""

from pathlib import Path

from hashslot.node.access.catalog import CommandCatalog
from hashslot.node.access.selectors import UNKNOWN, AclRuleError, has_spaces
from hashslot.node.access.user import User, merge_selector_args
from hashslot.node.base.files import write_atomically
from hashslot.node.text.encodings import explain_invisible_character, normalize_text


class AclFileError(Exception):
    """The ACL file cannot be loaded. The message names each invalid line and the reason."""


def load_users(path: str, catalog: CommandCatalog, *, all_channels: bool) -> dict[str, User]:
    """Return the users defined in the ACL file at `path`, by name.

    `all_channels` says whether new users start with access to all channels (`acl-pubsub-default`).

    Raises: AclFileError if the file cannot be read or a line is invalid.
    """
    try:
        text = normalize_text(Path(path).read_bytes())
    except OSError as error:
        raise AclFileError(f"Error loading ACLs, opening file '{path}': {error.strerror}") from None
    users: dict[str, User] = {}
    errors: list[str] = []
    for number, line in enumerate(text.split(b"\n"), 1):
        tokens = line.strip(b" \t\r\n").split(b" ")
        if tokens != [b""] and not tokens[0].startswith(b"#"):
            line_errors = _parse_user_line(tokens, f"{path}:{number}", users, catalog, all_channels=all_channels)
            errors += line_errors
            if line_errors and (note := explain_invisible_character(line.rstrip(b" \t\r"), allowed=" ")):
                errors.append(note.lstrip() + " ")
    if errors:
        raise AclFileError("".join(errors))
    return users


def _parse_user_line(
    tokens: list[bytes], location: str, users: dict[str, User], catalog: CommandCatalog, *, all_channels: bool
) -> list[str]:
    """Parse one line of the ACL file, split into `tokens`, and add the user that it defines to `users`.

    Returns the line's error messages, each of which names `location` ("path:line"); the list is empty if the line is
    valid. `all_channels` says whether the user starts with access to all pub/sub channels.
    """
    if tokens[0] != b"user" or len(tokens) < 2:
        return [f"{location} should start with user keyword followed by the username. "]
    name = tokens[1].decode("utf-8", "surrogateescape")
    if has_spaces(tokens[1]):
        return [f"'{location}: username '{name}' contains invalid characters. "]
    if name in users:
        return [f"WARNING: Duplicate user '{name}' found on line {location.rpartition(':')[2]}. "]
    user = users[name] = User(name, all_channels=all_channels)
    try:
        rules = merge_selector_args(tokens[2:])
    except AclRuleError:
        return [f"{location}: Unmatched parenthesis in selector definition."]
    errors: list[str] = []
    for rule in rules:
        try:
            user.apply(rule.strip(b"\t\r\n"), catalog, all_channels=all_channels)
        except AclRuleError as error:
            rule_text = rule.decode("utf-8", "surrogateescape")
            # Only unknown commands are quoted, so that a password rule never appears in an error.
            message = f"Error in applying operation '{rule_text}': {error}. " if str(error) == UNKNOWN else f"{error}. "
            errors.append(f"{location}: {message}")
    return errors


def save_users(path: str, lines: list[bytes]) -> None:
    """Replace the ACL file atomically with `lines`. It keeps its permissions, because it has password hashes.

    Raises: OSError if writing fails. The old file is then intact.
    """
    write_atomically(Path(path).absolute(), b"".join(line + b"\n" for line in lines), keeps_mode=True)
