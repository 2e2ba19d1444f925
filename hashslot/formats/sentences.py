"""Join messages into sentences. No I/O."""


def end_sentence(text: str) -> str:
    """Return `text` with a full stop, unless it already ends with one or with a question mark."""
    return text if text.endswith((".", "?")) else f"{text}."
