"""CLUSTER MIGRATION IMPORT as in Redis 8.4: sent to the target, which asks the source to migrate. No I/O.

A task is the handle that the caller gets; the work is done by the job that the source then starts. Jobs on both sides
are reported as tasks, with Redis's state names.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import FINAL_STAGES, ExportJob, ImportJob, MigrationJob, Stage
from hashslot.cluster.slots import SlotRange, format_range
from hashslot.gossip.ids import NodeId, RandomSource, random_id
from hashslot.node.protocol.resp import Reply
from hashslot.node.settings.config import Config

if TYPE_CHECKING:
    from hashslot.node.migration.jobs import SlotMigrations

_STATES = {
    Stage.CONNECTING: "connecting",
    Stage.SENDING_AUTH: "auth-reply",
    Stage.READING_AUTH: "auth-reply",
    Stage.SENDING_ESTABLISH: "wait-rdbchannel",
    Stage.READING_ESTABLISH: "wait-rdbchannel",
    Stage.WAITING_TO_SNAPSHOT: "wait-bgsave-start",
    Stage.SNAPSHOTTING: "send-bulk-and-stream",
    Stage.REPLICATING: "send-stream",
    Stage.WAITING_TO_PAUSE: "handoff-prep",
    Stage.FAILOVER_PAUSED: "handoff",
    Stage.WAITING_FOR_ACK: "syncslots-reply",
    Stage.RECEIVING_SNAPSHOT: "accumulate-buffer",
    Stage.WAITING_FOR_PAUSED: "streaming-buffer",
    Stage.FAILOVER_REQUESTED: "wait-stream-eof",
    Stage.CLEANING_UP: "failed",
    Stage.SUCCESS: "completed",
    Stage.CANCELLED: "canceled",
    Stage.FAILED: "failed",
}


class ImportTask(Struct, eq=False):
    """One IMPORT request. Times use the jobs' clock. `state` is reported only until there is a `job`."""

    id: str
    source: NodeId
    ranges: tuple[SlotRange, ...]
    created_ms: int
    state: str = "connecting"
    error: str = ""
    ended_ms: int = 0
    job: ImportJob | None = None


class ImportTasks:
    """The import tasks requested on this node, newest first."""

    def __init__(
        self, config: Config, cluster: ClusterMachine | None, random: RandomSource, migrations: SlotMigrations
    ) -> None:
        """Create the tracker of the CLUSTER MIGRATION IMPORT requests that the node receives.

        `migrations` runs the jobs that move the slots.
        """
        self._config, self._cluster, self._random = config, cluster, random
        self._migrations = migrations
        self._tasks: list[ImportTask] = []

    def create(self, source: NodeId, ranges: Sequence[SlotRange]) -> str:
        """Start a CLUSTER MIGRATION IMPORT: ask the node `source` to migrate the slot `ranges` to this node.

        Does not wait. Returns the task ID, for use with `status` and `cancel`.
        """
        migrations = self._migrations
        task = ImportTask(random_id(self._random), source, tuple(ranges), migrations.clock_ms())
        self._tasks.insert(0, task)
        del self._tasks[self._config.cluster_slot_migration_log_max_len + 1 :]

        def on_reply(error: str) -> None:
            """Mark the CLUSTER MIGRATION IMPORT request as failed if the source node refused to start the migration.

            `error` is the source's error message, or "" if it accepted. Does nothing once the import has started or
            been cancelled.
            """
            if error and task.job is None and task.state == "connecting":
                self._finish_task(task, "failed", error)

        if migrations.network is None:
            on_reply("this node has no network")
        else:
            migrations.network.request_export(source, ranges, on_reply)
        return task.id

    def on_job_started(self, job: ImportJob) -> None:
        """Link the import `job` that a source has started to the CLUSTER MIGRATION IMPORT request that asked for it.

        That is the waiting request with the same source and slot ranges. Does nothing if there is none.
        """
        for task in self._tasks:
            if task.state == "connecting" and task.source == job.source and task.ranges == job.ranges:
                task.job, task.state = job, "running"
                return

    def on_job_ended(self, job: MigrationJob) -> None:
        """Copy the final state and error of `job` to the CLUSTER MIGRATION IMPORT request that started it, if any."""
        for task in self._tasks:
            if task.job is job:
                self._finish_task(task, _STATES[job.stage], job.message)

    def _finish_task(self, task: ImportTask, state: str, error: str) -> None:
        """Record the final `state` and `error` of `task`, and the time at which it ended."""
        task.state, task.error, task.ended_ms = state, error, self._migrations.clock_ms()

    @property
    def has_unstarted_task(self) -> bool:
        """Whether some CLUSTER MIGRATION IMPORT request is still waiting for the source node to start migrating."""
        return any(task.state == "connecting" for task in self._tasks)

    def cancel(self, task_id: str | None) -> int:
        """Cancel the import request or migration job with the ID `task_id`, or all of them if it is None.

        Returns the number cancelled. A job whose target may already have taken the slots cannot be cancelled.
        """
        migrations, count = self._migrations, 0
        task_id_by_job = {id(task.job): task.id for task in self._tasks if task.job is not None}
        for task in self._tasks:
            if task.state == "connecting" and task_id in (None, task.id):
                self._finish_task(task, "canceled", "user request")
                count += 1
        for job in list(migrations.jobs):
            if job.in_progress and task_id in (None, job.name, task_id_by_job.get(id(job))):
                migrations.step(job, migration.CancelRequested())
                count += job.stage in FINAL_STAGES or job.stage is Stage.CLEANING_UP
        return count

    def status(self, task_id: str | None) -> list[Reply]:
        """Return the CLUSTER MIGRATION STATUS entries for `task_id`, or for all tasks and jobs if it is None."""
        task_by_job = {id(task.job): task for task in self._tasks if task.job is not None}
        entries: list[Reply] = [
            self._format_status(task, None) for task in self._tasks if task.job is None and task_id in (None, task.id)
        ]
        for job in self._migrations.jobs:
            task = task_by_job.get(id(job))
            if task_id in (None, job.name, None if task is None else task.id) and not getattr(job, "tracking", False):
                entries.append(self._format_status(task, job))
        return entries

    def _format_status(self, task: ImportTask | None, job: MigrationJob | None) -> dict[bytes, Reply]:
        """Return the CLUSTER MIGRATION STATUS map (ID, slots, nodes, state, times) for one migration.

        `task` is its IMPORT request, or None if it was started otherwise. `job` is None if the source has not started
        one.
        """
        migrations, cluster = self._migrations, self._cluster
        assert cluster is not None and (task is not None or job is not None)
        if job is None:
            assert task is not None
            source, dest, ranges = task.source, cluster.myself.id, task.ranges
            state, error, created_ms = task.state, task.error, task.created_ms
            ended_ms, pause_ms = task.ended_ms, 0
        else:
            source, dest, ranges, error = job.source, job.target, job.ranges, job.message
            created_ms = job.created_ms if task is None else task.created_ms
            ended_ms = job.updated_ms if job.stage in FINAL_STAGES else 0
            default_state = "takeover" if isinstance(job, ImportJob) else "stream-eof"
            state = _STATES.get(job.stage, default_state)
            pause_ms = job.paused_ms if isinstance(job, ExportJob) and job.stage is Stage.SUCCESS else 0
        return {
            b"id": (task.id if task is not None else job.name if job is not None else "").encode(),
            b"slots": " ".join(map(format_range, ranges)).encode(),
            b"source": source.encode(),
            b"dest": dest.encode(),
            b"operation": b"migrate" if isinstance(job, ExportJob) else b"import",
            b"state": state.encode(),
            b"last_error": error.encode(),
            b"retries": 0,
            b"create_time": migrations.to_unix_ms(created_ms),
            b"start_time": migrations.to_unix_ms(created_ms if job is None else job.created_ms),
            b"end_time": migrations.to_unix_ms(ended_ms) if ended_ms else 0,
            b"write_pause_ms": pause_ms,
        }
