"""Prepares text that a user or a client has chosen for a terminal, where control characters would act as commands."""

import os


def escape_text(text: str, *, keep: str = "") -> str:
    """Return `text` with a backslash escape for each character that is neither printable nor in `keep`."""
    return "".join(char if char.isprintable() or char in keep else ascii(char)[1:-1] for char in text)


def format_key(key: bytes, max_bytes: int) -> str:
    """Return the first `max_bytes` of `key` as printable text, followed by "..." if it is longer."""
    text = escape_text(key[:max_bytes].decode("utf-8", "backslashreplace"))
    return f"{text}..." if len(key) > max_bytes else text


def format_command(*arguments: object) -> str:
    """Return a printable line that gives a POSIX shell exactly these `arguments`."""
    return " ".join(_quote_argument(str(argument)) for argument in arguments)


def _quote_argument(argument: str) -> str:
    """Return `argument` as one word of a shell. An unprintable one is written as $'...', in which escapes work."""
    import shlex  # It imports `re`, which would add to the supervisor's memory.

    if argument.isprintable():
        return shlex.quote(argument)
    parts = (chr(byte) if 32 <= byte < 127 and byte not in b"\\'" else f"\\{byte:03o}" for byte in os.fsencode(argument))
    return f"$'{''.join(parts)}'"
