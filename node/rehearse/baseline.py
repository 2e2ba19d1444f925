"""The saved states to which REHEARSE returns a node between an application's tests."""

from collections.abc import Mapping
from typing import Any

from msgspec import Struct, field

from hashslot.cluster.catalog import Catalog
from hashslot.node.keyspace.database import Value
from hashslot.node.keyspace.memory_accounts import MemoryAccount


class DumpedValue(Struct, frozen=True, gc=False):
    """A value as a DUMP payload. Unlike a copy, it shares no elements with the key, so evicting the key frees them."""

    payload: bytes


BaselineKey = tuple[int, Value | DumpedValue, int | None]
"""(slot, value, TTL in ms or None)"""


class BaselineData(Struct, frozen=True):
    """A copy of the replicated state.

    Attributes:
        keys: The keys, by database number and name.
        functions: The source code of the function libraries.
        fixed_base_ms: The time from which the TTLs count, if they do not start again at each reset. Keys that were written
            under a mocked clock keep their expiry times.
        catalog: The definitions of the search indexes.
        documents: The result of `SearchState.list_documents`.
        account: Exempts this copy from `maxmemory`, because evicting keys would not free it.
    """

    keys: dict[int, dict[bytes, BaselineKey]] = field(default_factory=dict)
    functions: tuple[bytes, ...] = ()
    fixed_base_ms: int | None = None
    catalog: Catalog = field(default_factory=Catalog)
    documents: dict[bytes, list[bytes]] = field(default_factory=dict)
    account: MemoryAccount | None = None

    def get_base_ms(self, now_ms: int) -> int:
        """Return the time from which the TTLs of this saved test data count: a fixed time if it has one, else `now_ms`."""
        return now_ms if self.fixed_base_ms is None else self.fixed_base_ms

    @property
    def has_expiring_keys(self) -> bool:
        """Whether any key in this saved copy of the data has a TTL."""
        return any(left_ms is not None for keys in self.keys.values() for _, _, left_ms in keys.values())


class BaselineConfig(Struct, frozen=True):
    """A copy of the state that is not replicated.

    Attributes:
        settings: All settings, by attribute name.
        users: All ACL users, by name.
        scripts: The source code of the cached scripts, by SHA-1.
    """

    settings: dict[str, Any]
    users: Mapping[str, Any]
    scripts: dict[bytes, bytes]


class Baselines(Struct):
    """All saved states of one node.

    Attributes:
        kept_data: The data at the last KEEP.
        data: The data that RESET restores: `kept_data`, or the data at the last PIN.
        data_ms: The time from which the TTLs in `data` count; None if it has never been saved or restored.
        startup_config: The configuration before the first client connected; None if no program controls the node.
        initial_config: The configuration before the first test.
        config: The configuration that RESET restores: `initial_config`, or the configuration at the last PIN.
        checkpoint: The data that ROLLBACK restores, and the time from which its TTLs count. None stands for `data`.
        accounts: The open accounts of these copies.
        clean_marker: The change counters when the data was last known to equal `data`.
        replicas_restored: Whether the replicas had then acknowledged the same data.
    """

    kept_data: BaselineData = field(default_factory=BaselineData)
    data: BaselineData = field(default_factory=BaselineData)
    data_ms: int | None = None
    startup_config: BaselineConfig | None = None
    initial_config: BaselineConfig | None = None
    config: BaselineConfig | None = None
    checkpoint: tuple[BaselineData, int] | None = None
    accounts: set[MemoryAccount] = field(default_factory=set)
    clean_marker: tuple[int, ...] = ()
    replicas_restored: bool = False

    def close_unused_accounts(self) -> None:
        """Close the memory accounts of saved copies of the data that are no longer in use.

        An open account exempts the memory of its copy from `maxmemory`.
        """
        copies = [self.kept_data, self.data] + ([self.checkpoint[0]] if self.checkpoint else [])
        for account in self.accounts - {copy.account for copy in copies}:
            self.accounts.remove(account)
            account.close()

    def drop_checkpoint(self) -> None:
        """Free the copy of the data that REHEARSE ROLLBACK would restore, and end its exemption from `maxmemory`."""
        self.checkpoint = None
        self.close_unused_accounts()
