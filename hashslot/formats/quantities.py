"""Print counts, sizes, shares and durations. No I/O."""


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


def format_share(fraction: float) -> str:
    """Return `fraction` as a percentage, with decimals only if it is small."""
    return f"{fraction:.0%}" if fraction >= 0.095 else f"{100 * fraction:.2g}%"


def format_seconds(duration_s: float) -> str:
    """Return `duration_s` with about two digits, such as "0.5 s", "12 s" or "25 min"."""
    if duration_s >= 600:
        return f"{duration_s / 60:,.0f} min"
    return f"{duration_s:.0f} s" if duration_s >= 9.95 else f"{duration_s:.2g} s"
