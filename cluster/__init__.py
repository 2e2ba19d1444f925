"""The rules of the cluster: owners of slots, and with them routing, elections and migration. Imports only `gossip`."""

from typing import TYPE_CHECKING

# `from hashslot.cluster import Cluster` is a released way to import the test cluster. This lazy alias is the only
# reference from this layer to a higher one.
if TYPE_CHECKING:
    from hashslot import Cluster as Cluster
else:

    def __getattr__(name: str) -> object:
        if name != "Cluster":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from hashslot import Cluster

        return Cluster
