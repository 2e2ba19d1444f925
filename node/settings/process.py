"""What a node is told beside its settings: which process it is, and what DEBUG turns."""

from __future__ import annotations

from msgspec import Struct, field


class ProcessIdentity(Struct):
    """What a process is, fixed at its start."""

    run_id: str
    pid: int = 0
    executable: str = ""
    config_file: str = ""
    supervisor: str = ""
    arguments: list[str] = field(default_factory=list)


class DebugSwitches(Struct):
    """What DEBUG can turn: `active_expire` (SET-ACTIVE-EXPIRE), bus packets to drop (DROP-CLUSTER-PACKET-FILTER), whether
    scripts may call what they usually may not (SET-DISABLE-DENY-SCRIPTS)."""

    active_expire: bool = True
    drop_packet_filter: int = -1
    close_link_on_drop: bool = False
    disable_deny_scripts: bool = False
    pause_cron: bool = False
    quicklist_packed_threshold: int = 1 << 30
