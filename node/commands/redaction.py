"""Remove passwords from requests before MONITOR or a log shows them."""

from hashslot.node.commands.generic import migrate
from hashslot.node.protocol.registry import Args
from hashslot.node.settings.config import BY_NAME

_SENSITIVE_SETTINGS = frozenset(name for name, setting in BY_NAME.items() if setting.sensitive)


def redact_passwords(args: Args) -> Args:
    """Return `args` with the secrets of AUTH, HELLO, ACL SETUSER, CONFIG SET and MIGRATE replaced by "(redacted)"."""
    name = args[0].lower()
    if name == b"auth":
        return [args[0]] + [b"(redacted)"] * (len(args) - 1)
    if name == b"hello" and len(args) > 4:
        redacted = list(args)
        for index in range(2, len(args) - 2):
            if args[index].lower() == b"auth":
                redacted[index + 1 : index + 3] = [b"(redacted)"] * 2
                break
        return redacted
    if name == b"acl" and len(args) > 2 and args[1].lower() == b"setuser":
        return args[:2] + [b"(redacted)"] * (len(args) - 2)
    if name == b"config" and len(args) > 3 and args[1].lower() == b"set":
        is_secret = [setting.decode("latin-1").lower() in _SENSITIVE_SETTINGS for setting in args[2::2]]
        return args[:2] + [
            b"(redacted)" if index % 2 and is_secret[index // 2] else arg for index, arg in enumerate(args[2:])
        ]
    if name == b"migrate":
        return migrate.redact_passwords(args)
    return args
