"""The error that ends a benchmark."""


class BenchError(Exception):
    """A measurement cannot be taken. The message is shown to the user."""
