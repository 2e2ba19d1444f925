"""The node's runtime counters, which INFO reports and CONFIG RESETSTAT clears."""

from collections import deque
from dataclasses import dataclass, field, fields

from hashslot.node.native.boundary import shared_slots

_SAMPLES = 16
_SAMPLE_MS = 100


class RateSampler:
    """The instantaneous per-second rate of a counter: the mean of the last 16 samples, as in Redis."""

    def __init__(self) -> None:
        """Create a sampler that estimates how fast a counter grows per second, for INFO's instantaneous metrics."""
        self._samples: deque[float] = deque([0.0] * _SAMPLES, maxlen=_SAMPLES)
        self.per_second = 0.0
        """The counter's growth per second, averaged over the last 16 samples."""
        self._last_value = 0
        self._last_ms = 0

    def sample(self, value: int, now_ms: int) -> None:
        """Add a sample: the counter's growth per second between the previous call and `value` at `now_ms`.

        It stands for each 100 ms that has passed, because a quiet node skips ticks.
        """
        elapsed_ms = now_ms - self._last_ms
        stays_zero = value == self._last_value and not self.per_second
        if not stays_zero and self._last_ms and elapsed_ms > 0:
            rate = max(0, value - self._last_value) * 1000 / elapsed_ms
            self._samples.extend([rate] * min(max(round(elapsed_ms / _SAMPLE_MS), 1), _SAMPLES))
            self.per_second = sum(self._samples) / _SAMPLES
        self._last_value = value
        self._last_ms = now_ms


@shared_slots(
    "STATS",
    "net_input_bytes net_output_bytes total_reads_processed total_writes_processed script_calls keyspace_hits "
    "keyspace_misses evicted_keys expired_keys event_loop_cycles event_loop_ns net_repl_input_bytes net_repl_output_bytes",
)
@dataclass(slots=True)
class Stats:
    """Counters since startup or the last CONFIG RESETSTAT."""

    connections_received: int = 0
    net_input_bytes: int = 0
    net_output_bytes: int = 0
    net_repl_input_bytes: int = 0
    net_repl_output_bytes: int = 0
    rejected_connections: int = 0
    sync_full: int = 0
    sync_partial_ok: int = 0
    sync_partial_err: int = 0
    expired_keys: int = 0
    expired_keys_active: int = 0
    """The expired keys that active expiry found, as opposed to a client's access."""
    expired_subkeys: int = 0
    """Expired hash fields."""
    expired_subkeys_active: int = 0
    expired_time_cap_reached: int = 0
    evicted_keys: int = 0
    evicted_clients: int = 0
    evicted_scripts: int = 0
    lazyfreed_objects: int = 0
    """Values that were freed incrementally."""
    script_calls: int = 0
    """The commands with keys that scripts have run. INFO commandstats counts them like clients' requests."""
    keyspace_hits: int = 0
    keyspace_misses: int = 0
    query_buffer_limit_disconnections: int = 0
    output_buffer_limit_disconnections: int = 0
    unexpected_error_replies: int = 0
    total_error_replies: int = 0
    total_reads_processed: int = 0
    total_writes_processed: int = 0
    active_expire_cycle_usec: int = 0
    total_forks: int = 0
    latest_fork_usec: int = 0
    event_loop_cycles: int = 0
    event_loop_ns: int = 0
    """The number and total duration of the event-loop iterations in which the native engine served clients."""
    errors: dict[str, int] = field(default_factory=dict)
    """Error replies by error code."""
    denied: dict[str, int] = field(default_factory=dict)
    """ACL denials by reason: "auth", "command", "key", "channel", "database" or "tls-cert"."""
    ops: RateSampler = field(default_factory=RateSampler)
    input_rate: RateSampler = field(default_factory=RateSampler)
    output_rate: RateSampler = field(default_factory=RateSampler)
    repl_input_rate: RateSampler = field(default_factory=RateSampler)
    repl_output_rate: RateSampler = field(default_factory=RateSampler)
    event_loop_cycle_rate: RateSampler = field(default_factory=RateSampler)
    event_loop_ns_rate: RateSampler = field(default_factory=RateSampler)

    def record_error(self, code: str, count: int = 1) -> None:
        """Count error replies for INFO, in total and under their `code`, such as "WRONGTYPE".

        At most 128 distinct codes are tracked, because scripts can invent codes.
        """
        self.total_error_replies += count
        if code in self.errors or len(self.errors) < 128:
            self.errors[code] = self.errors.get(code, 0) + count

    def undo_error(self, code: str) -> None:
        """Subtract one error reply with `code` from INFO's error counters.

        Used when a script returns the error of a `redis.pcall`, which would otherwise be counted twice.
        """
        self.total_error_replies -= 1
        if (count := self.errors.pop(code, 0)) > 1:
            self.errors[code] = count - 1

    def sample(self, commands_processed: int, now_ms: int) -> None:
        """Sample the command, network and event-loop counters for INFO's instantaneous rates. Called every 100 ms."""
        self.ops.sample(commands_processed, now_ms)
        self.input_rate.sample(self.net_input_bytes, now_ms)
        self.output_rate.sample(self.net_output_bytes, now_ms)
        self.repl_input_rate.sample(self.net_repl_input_bytes, now_ms)
        self.repl_output_rate.sample(self.net_repl_output_bytes, now_ms)
        self.event_loop_cycle_rate.sample(self.event_loop_cycles, now_ms)
        self.event_loop_ns_rate.sample(self.event_loop_ns, now_ms)

    def reset(self) -> None:
        """Reset all counters (CONFIG RESETSTAT)."""
        fresh = Stats()
        for counter in fields(self):
            setattr(self, counter.name, getattr(fresh, counter.name))
