"""A synchronous cluster of whole nodes, on simulated time."""

import errno

from hashslot.cluster.synchronous import in_sync_set
from hashslot.gossip.sync_status import SyncStage
from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.net.cluster_bus import bus
from tests.support.fakes.machines import ME
from tests.support.simulated.shards import Shards

KEY, OTHER_KEY = "b", "f"
"""Two keys in different slots of ME."""
TIMEOUT_MS = 15_000


class SyncShards(Shards):
    """A synchronous cluster whose disks can be full."""

    def __init__(self, monkeypatch, **settings: str) -> None:
        self.full_directories: set[str] = set()
        write_atomically, write = bus.write_atomically, IncrementFile.write

        def save(path, *args, **options):
            if str(path.parent) in self.full_directories:
                raise OSError(errno.ENOSPC, "No space left on device")
            write_atomically(path, *args, **options)

        def append(file, data, *rest):
            if str(file.path.parent.parent) in self.full_directories:
                return 0, OSError(errno.ENOSPC, "No space left on device")
            return write(file, data, *rest)

        monkeypatch.setattr(bus, "write_atomically", save)
        monkeypatch.setattr(IncrementFile, "write", append)
        durable = {"sync_eligible": "yes", "appendonly": "yes", "appendfsync": "always"}
        super().__init__(cluster_node_timeout=str(TIMEOUT_MS), **durable, **settings)
        self.until(lambda: self.has_member(ME), 30_000)
        assert self.pipeline(ME, f"SET {KEY} 1", f"SET {OTHER_KEY} 1") == [b"OK", b"OK"]
        self.advance(2 * TIMEOUT_MS)

    def has_member(self, node_id) -> bool:
        return in_sync_set.is_settled(self.nodes[node_id].node.cluster)

    def serves(self, node_id) -> bool:
        cluster = self.nodes[node_id].node.cluster
        return cluster.ok and cluster.sync.stage is SyncStage.ACTIVE

    def fill_disks(self, *node_ids) -> None:
        self.full_directories = {self.nodes[node_id].settings["dir"] for node_id in node_ids}

    def time_request(self, node_id, request: str):
        """Return the reply to `request`, and the simulated milliseconds that it has taken."""
        began_ms = self.now_ms
        (reply,) = self.pipeline(node_id, request)
        return reply, self.now_ms - began_ms


def stall_disk(shards, node_id):
    """Keep the disk jobs of a node from ending. Return a function that ends the stall."""
    io, jobs = shards.nodes[node_id].io, []
    run_in_thread, io.run_in_thread = io.run_in_thread, lambda *job: jobs.append(job)

    def end():
        io.run_in_thread = run_in_thread
        for job in jobs:
            run_in_thread(*job)

    return end
