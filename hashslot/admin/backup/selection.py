"""Choose and rename the keys of a restore. No I/O."""

import os
from array import array
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from hashslot.admin.remote.connection import AdminError
from hashslot.admin.restoring.tally import quote_key
from hashslot.cluster.slots import key_slot
from hashslot.formats.tag_rules import TagRules
from hashslot.node.persistence.raw_values import KeyBatch
from hashslot.node.persistence.records import KeyRecord, RawKeyTable
from hashslot.node.text.glob import compile_glob

KeyName = tuple[int, bytes]
"""A database and a key."""

_BUCKETS = 1024
_SAMPLES_PER_RULE = 2


class KeySelection:
    """Selects the keys that match one of `patterns` in one of `databases`, by default all, and renames them.

    Patterns and `tags` apply to a key's name in the source. A database in `prefixes` then moves to database 0.
    """

    def __init__(
        self,
        patterns: Sequence[str] = (),
        tags: Sequence[str] = (),
        prefixes: Mapping[int, str] = {},
        databases: Sequence[int] = (),
    ) -> None:
        """Compile the rules. Raises: ValueError if a tag is invalid."""
        self.patterns = patterns
        self._matchers = [compile_glob(os.fsencode(pattern)) for pattern in patterns]
        self.databases = frozenset(databases)
        self._tags = TagRules(tags)
        self.tag_rules = self._tags.rules
        self._prefixes = {database: os.fsencode(prefix) for database, prefix in prefixes.items()}
        self.renames = bool(tags or prefixes)
        self.description = repr((sorted(patterns), list(tags), sorted(prefixes.items()))) if patterns or self.renames else ""
        """Identifies the rules. It is empty if there are none."""
        if databases:
            self.description += f" of {sorted(self.databases)}"

    def selects(self, database: int, key: bytes) -> bool:
        """Return whether the source's `key` of `database` is restored."""
        if self.databases and database not in self.databases:
            return False
        return not self._matchers or any(matches(key) for matches in self._matchers)

    def rename(self, database: int, key: bytes) -> KeyName:
        """Return the target's name for `key` in the source's `database`."""
        if self._tags.rules:
            key = self._tags.rename(key)
        return (0, self._prefixes[database] + key) if database in self._prefixes else (database, key)

    def list_rules(self, database: int, key: bytes) -> list[str]:
        """Return the options that apply to the selected `key` of `database`, as they are written."""
        rule = self._tags.apply(key)[0]
        rules = [f"--tag {rule}"] if rule else []
        if database in self._prefixes:
            rules.append(self._format_prefix(database))
        return rules

    def list_all_rules(self) -> list[str]:
        """Return all options that rename keys, as they are written."""
        return [*(f"--tag {rule}" for rule in self._tags.rules), *map(self._format_prefix, self._prefixes)]

    def _format_prefix(self, database: int) -> str:
        """Return the option that moves `database`."""
        return f"--db {database}={os.fsdecode(self._prefixes[database])}"

    def apply(self, batches: Iterable[KeyBatch]) -> Iterator[KeyBatch]:
        """Yield the selected keys of `batches`, with their new names."""
        for batch in batches:
            if not self.description:
                yield batch
                continue
            records = (each for each in batch if isinstance(each, KeyRecord))
            yield [self.rename_record(each) for each in records if self.selects(each.db, each.key)]
            yield [self._apply_to_table(each) for each in batch if isinstance(each, RawKeyTable)]

    def rename_record(self, record: KeyRecord) -> KeyRecord:
        """Return `record` with its new name."""
        database, key = self.rename(record.db, record.key)
        return replace(record, db=database, key=key)

    def _apply_to_table(self, table: RawKeyTable) -> RawKeyTable:
        """Return the selected keys of `table`, with their new names."""
        if self._matchers or self.databases:
            table = table.select([row for row, key in enumerate(table.keys) if self.selects(table.db, key)])
        if not self._tags.rules and table.db not in self._prefixes:
            return table
        keys = [self.rename(table.db, key)[1] for key in table.keys]
        return replace(table, db=self.rename(table.db, b"")[0], keys=keys, slots=list(map(key_slot, keys)))


def iter_names(batch: KeyBatch) -> Iterator[KeyName]:
    """Yield the name of each key in `batch`. A key that comes in pieces counts at its last."""
    for each in batch:
        if isinstance(each, RawKeyTable):
            yield from ((each.db, key) for key in each.keys)
        elif each.value.is_last:  # type: ignore[attr-defined]
            yield each.db, each.key


class NameSurvey:
    """Collects what `selection` makes of a source's names, in eight bytes for each key.

    Attributes:
        samples: Some names in the source, by the rules that apply to them.
        selected: The number of selected keys.
        databases: The source's databases that have any.
    """

    def __init__(self, selection: KeySelection) -> None:
        self._selection = selection
        self._hashes = [array("q") for _ in range(_BUCKETS)]
        self._unseen_rules = Counter(dict.fromkeys(selection.list_all_rules(), _SAMPLES_PER_RULE))
        self.samples: list[KeyName] = []
        self.used_rules: set[str] = set()
        self.selected = 0
        self.databases: set[int] = set()

    def watch(self, batches: Iterable[KeyBatch]) -> Iterator[KeyBatch]:
        """Yield the source's `batches` as `KeySelection.apply` does, and take note of their names."""
        for batch in batches:
            if self._selection.description and (self._unseen_rules or len(self.samples) < _SAMPLES_PER_RULE):
                self._take_samples(batch)
            if not self.databases.issuperset(each.db for each in batch):
                self.databases.update(name[0] for name in iter_names(batch) if self._selection.selects(*name))
            for selected in self._selection.apply([batch]):
                if self._selection.description:
                    self._add_hashes(selected)
                yield selected

    def _add_hashes(self, batch: KeyBatch) -> None:
        """Count the selected keys in `batch`, and store the hashes of their new names."""
        buckets = self._hashes
        for name_hash in map(hash, iter_names(batch)):
            buckets[name_hash % _BUCKETS].append(name_hash)
            self.selected += 1

    def has(self, new_name: KeyName) -> bool:
        """Return whether some key gets `new_name`."""
        return hash(new_name) in self._hashes[hash(new_name) % _BUCKETS]

    def _take_samples(self, batch: KeyBatch) -> None:
        """Keep the first selected names, and the first ones of each rule."""
        selection, unseen = self._selection, self._unseen_rules
        for name in iter_names(batch):
            is_first = len(self.samples) < _SAMPLES_PER_RULE
            if (is_first or unseen) and selection.selects(*name):
                rules = selection.list_rules(*name)
                if is_first or any(rule in unseen for rule in rules):
                    self.samples.append(name)
                    self.used_rules.update(rules)
                    unseen -= Counter(rules)

    def require_unique_names(self, read_source: Callable[[], Iterable[KeyBatch]]) -> None:
        """Raise AdminError if two keys get the same name. `read_source` reads them again, if two names have one hash."""
        repeated = set()
        for bucket in self._hashes if self._selection.renames else ():
            if len(set(bucket)) < len(bucket):
                repeated.add(Counter(bucket).most_common(1)[0][0])
        selection, sources = self._selection, dict[KeyName, KeyName]()
        for batch in read_source() if repeated else ():
            for name in iter_names(batch):
                new_name = selection.rename(*name)
                is_suspect = hash(new_name) in repeated and selection.selects(*name)
                if is_suspect and (other := sources.setdefault(new_name, name)) != name:
                    raise AdminError(
                        f"{format_name(other)} and {format_name(name)} would both become {format_name(new_name)}. "
                        "Change --tag or --db, or rename one of them in the source"
                    )


def format_name(name: KeyName) -> str:
    """Return the quoted key, with its database unless that is 0."""
    database, key = name
    return f"{quote_key(key)} of database {database}" if database else quote_key(key)
