"""The product's `NodeServer` on a simulated event loop."""

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace

from hashslot.gossip.ids import random_id
from hashslot.node.loading.aof_loader import AofLoader
from hashslot.node.loading.rdb_loader import RdbLoader
from hashslot.node.net import server
from hashslot.node.net.transport import name_lookups, sockets
from hashslot.node.runtime import process
from hashslot.node.settings.config import Config
from hashslot.node.settings.process import ProcessIdentity
from tests.support.simulated.loop import Scheduler
from tests.support.simulated.network import BoundPort, NetworkLoop


def install_simulation(scheduler: Scheduler, replace: Callable[[object, str, object], None] = setattr) -> None:
    """Give all nodes the clocks of `scheduler` and simulated ports."""
    scheduler.install(replace)
    replace(name_lookups, "start_lookup", lambda loop, host, on_result: loop.start_lookup(host, on_result))
    replace(sockets, "bind_socket", BoundPort)


def share_heap(replace: Callable[[object, str, object], None]) -> None:
    """Keep nodes from collecting, freezing and trimming the heap, which is slow and would keep ended nodes alive."""
    replace(server, "gc", SimpleNamespace(collect=lambda: None, freeze=lambda: None))
    replace(server, "trim_heap", lambda: None)


class SimulatedServer(server.NodeServer):
    """A node whose threads, secrets and native engine follow the simulation."""

    load_delay_s = 0.0
    """How much longer the node takes to load its files, as if they were large. Set this before `start`."""

    def __init__(self, config: Config, loop: NetworkLoop, run_in_thread: Callable[..., None], random: Random) -> None:
        path = Path(config.dir, config.cluster_config_file)
        cluster = process._load_cluster(config, path, random) if config.cluster_enabled else None
        identity = ProcessIdentity(run_id=random_id(random), pid=os.getpid())
        self.run_in_thread, self.generate_secret = run_in_thread, Random(random.random()).randbytes
        super().__init__(config, loop, random, cluster=cluster, identity=identity, nodes_conf=path)
        if self._native is not None:
            self._native.owns_sockets = False
            self._native._service.time_slice_factor = 100_000  # The engine measures its slices with the CPU's counter.
            # An fsync on the event loop takes no simulated time, so half of the processes have theirs run in a thread.
            self.node.aof.writer.slow_fsync_ms *= Random(identity.run_id).randrange(2)
            loop.before_callback = self._set_native_clocks

    def _create_loader(self) -> RdbLoader | AofLoader:
        loader = super()._create_loader()
        if self.load_delay_s and loader.size:
            loader.start = partial(self.loop.call_later, self.load_delay_s, loader.start)
        return loader

    def _set_native_clocks(self) -> None:
        service, scheduler = self._native._service, self.loop.scheduler
        service.fixed_time_ms, service.fixed_guard_ns = scheduler.wall_ms, scheduler.now_ns
