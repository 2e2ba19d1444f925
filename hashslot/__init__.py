"""hashslot: a Redis-compatible cluster that you can pip install. Start it with `hashslot up`, or from a program:

    from hashslot import Cluster

    with Cluster(shards=3) as cluster:
        cluster.get_client().set("a", 1)

`Cluster`, `Server` and `SentinelGroup` run local processes for tests. `hashslot.factories` creates pytest fixtures for
them, `hashslot.containers` runs a cluster in Docker, `hashslot.simulate` runs the simulator, `hashslot.experiment` measures
real clusters, and `hashslot.plan` plans a cluster for a workload.

Importing this package is cheap, because pytest does so in every project that has it installed.
"""

TYPE_CHECKING = False  # Type checkers treat this as true. Importing `typing` would add memory to the supervisor.

__all__ = ["Cluster", "ExplorationError", "NodeHandle", "NotStarted", "RequestFault", "SentinelGroup", "Server"]

_MODULES = {
    "Cluster": "testing.cluster",
    "ExplorationError": "testing.exploration.runs",
    "NodeHandle": "local.remote_control.messages",
    "NotStarted": "local.remote_control.messages",
    "RequestFault": "testing.parts.request_faults",
    "SentinelGroup": "testing.sentinel",
    "Server": "testing.standalone",
}
"""The module that defines each public name."""

if TYPE_CHECKING:
    from hashslot.local.remote_control.messages import NodeHandle, NotStarted
    from hashslot.testing.cluster import Cluster
    from hashslot.testing.exploration.runs import ExplorationError
    from hashslot.testing.parts.request_faults import RequestFault
    from hashslot.testing.sentinel import SentinelGroup
    from hashslot.testing.standalone import Server
else:

    def __dir__() -> list[str]:
        """List the public classes too, for `dir` and `help`, without importing them."""
        return sorted({*globals(), *__all__} - {"TYPE_CHECKING"})

    def __getattr__(name: str) -> object:
        """Return the public attribute `name` of the package, such as `Cluster`, importing its module on first use.

        This function is hidden from type checkers, so that they reject misspelled names.
        """
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module

        return getattr(import_module(f"hashslot.{_MODULES[name]}"), name)
