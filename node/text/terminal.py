"""Prepares text that a user or a client has chosen for a terminal, where control characters would act as commands."""

import os

_ARGUMENTS_SHOWN, _ARGUMENT_BYTES = 12, 40


def escape_text(text: str, *, keep: str = "") -> str:
    """Return `text` with a backslash escape for each character that is neither printable nor in `keep`."""
    return "".join(char if char.isprintable() or char in keep else ascii(char)[1:-1] for char in text)


def format_key(key: bytes, max_bytes: int) -> str:
    """Return the first `max_bytes` of `key` as printable text, followed by "..." if it is longer."""
    text = escape_text(key[:max_bytes].decode("utf-8", "backslashreplace"))
    return f"{text}..." if len(key) > max_bytes else text


def format_arguments(args: list[bytes]) -> str:
    """Return the start of the request `args` as one printable line. An empty argument, or one with a space, is quoted."""
    texts = [format_key(arg, _ARGUMENT_BYTES) for arg in args[:_ARGUMENTS_SHOWN]]
    rest = f" ... ({len(args) - len(texts):,} more)" if len(args) > len(texts) else ""
    return " ".join(text if text and " " not in text else f'"{text}"' for text in texts) + rest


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
