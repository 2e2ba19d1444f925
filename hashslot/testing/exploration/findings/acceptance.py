"""The file of accepted findings, which has one `FindingId` per line. Performs I/O: that file."""

from collections.abc import Set
from pathlib import Path

from hashslot.node.text.encodings import normalize_text
from hashslot.testing.exploration.findings.identities import SEPARATOR, FindingId

_HEADER = "# Findings that pytest --hashslot-explore only counts: function | problem | command | statement"


def parse_entry(line: str) -> FindingId:
    """Return the finding that `line` names.

    Raises: ValueError if it names none.
    """
    parts = [part.strip() for part in line.split(SEPARATOR.strip(), len(FindingId._fields) - 1)]
    if len(parts) != len(FindingId._fields) or not all(parts):
        raise ValueError(f"{line!r} is not `function | problem | command | statement`. A comment starts with #.")
    function, problem, command, text = parts
    return FindingId(function.replace("\\", "/"), problem, command.upper(), text)


class AcceptedFile:
    """A file of accepted findings."""

    def __init__(self, path: Path, *, may_be_missing: bool) -> None:
        """Read the file at `path`, which lists the findings of fault explorations that the user has accepted.

        Raises: ValueError if the file is unreadable or invalid, or is missing and `may_be_missing` is false.
        """
        self.path = path
        try:
            text = normalize_text(path.read_bytes()).decode()
        except FileNotFoundError:
            if not may_be_missing:
                raise ValueError("The file does not exist. To create it, add --hashslot-explore-update.") from None
            text = _HEADER
        except UnicodeDecodeError:
            raise ValueError("The file is not valid UTF-8. Save it in that encoding.") from None
        except OSError as error:
            raise ValueError(f"Cannot read the file: {error.strerror}.") from None
        self._lines = [(line, None if line.strip()[:1] in ("", "#") else parse_entry(line)) for line in text.splitlines()]
        self.entries = frozenset(entry for _, entry in self._lines if entry is not None)

    def __contains__(self, finding: object) -> bool:
        """Return whether an entry accepts `finding`: its own, or a wider one that a released version wrote."""
        return isinstance(finding, FindingId) and not self.entries.isdisjoint({finding, *finding.list_wider_entries()})

    def update(self, added: Set[FindingId], removed: Set[FindingId]) -> None:
        """Rewrite the file of accepted findings, appending `added` and dropping `removed`. Comments and order are kept.

        Raises: OSError if it cannot be written.
        """
        lines = [line for line, entry in self._lines if entry not in removed] + sorted(map(str, added))
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self.path.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8", newline="\n")
