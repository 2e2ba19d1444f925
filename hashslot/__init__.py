"""hashslot: a Redis-compatible cluster that you can pip install. Start it with `hashslot up`, or from a program:

    from hashslot import Cluster

    with Cluster(nodes=6) as cluster:
        cluster.get_client().set("a", 1)

`Cluster` and `Server` run local processes for tests. `hashslot.factories` creates pytest fixtures for them,
`hashslot.containers` runs a cluster in Docker, and `hashslot.simulate` runs the simulator.

Importing this package is cheap, because pytest does so in every project that has it installed.
"""

TYPE_CHECKING = False  # Type checkers treat this as true. Importing `typing` would add memory to the supervisor.

__all__ = ["Cluster", "Node", "NodeHandle", "NotStarted", "Server"]

if TYPE_CHECKING:
    from hashslot.testing.cluster import Cluster
    from hashslot.testing.launcher_process import NotStarted
    from hashslot.testing.servers import NodeHandle, Server

    Node = NodeHandle
else:

    def __getattr__(name: str) -> object:
        """Return the public attribute `name` of the package, such as `Cluster`, importing its module on first use.

        This function is hidden from type checkers, so that they reject misspelled names.
        """
        if name == "Cluster":
            from hashslot.testing import cluster

            return cluster.Cluster
        if name in __all__:
            from hashslot.testing import servers

            return servers.NodeHandle if name == "Node" else getattr(servers, name)  # `Node` is a compatibility alias.
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
