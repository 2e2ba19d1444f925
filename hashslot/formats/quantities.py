"""Print counts and sizes. No I/O."""


def format_count(count: int, singular: str, plural: str = "") -> str:
    """Return `count` with its noun, as in "1 key" or "2,000 keys". By default, the `plural` adds an s."""
    return f"{count:,} {choose_form(count, singular, plural)}"


def choose_form(count: int, singular: str, plural: str = "") -> str:
    """Return `singular` if `count` is 1, and otherwise `plural`, which by default adds an s."""
    return singular if count == 1 else plural or f"{singular}s"


def format_bytes(size: float) -> str:
    """Return `size` with three digits and a decimal unit, such as "1.25 MB"."""
    for unit in ("B", "kB", "MB", "GB"):
        if size < 999.5:
            return f"{size:.3g} {unit}"
        size /= 1000
    return f"{size:,.1f} TB"
