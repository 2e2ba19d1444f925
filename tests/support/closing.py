"""A base class for test resources that are closed by a `with` statement."""

from abc import ABC, abstractmethod
from typing import Self


class ClosedOnExit(ABC):
    """A context manager that calls `close` on exit."""

    @abstractmethod
    def close(self) -> None:
        """Release the resource, whatever state it is in."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
