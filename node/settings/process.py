"""Per-process state that is not a setting: the process's identity and the switches that DEBUG sets."""

from msgspec import Struct, field


class ProcessIdentity(Struct):
    """Facts about the server process that are fixed at startup, such as its run ID and configuration file."""

    run_id: str
    pid: int = 0
    executable: str = ""
    config_file: str = ""
    supervisor: str = ""
    arguments: list[str] = field(default_factory=list)


ALL_PACKET_TYPES = 1 << 16
"""The packet filter that matches every bus message. No message has this type, and a negative filter matches none."""


class DebugSwitches(Struct):
    """Switches that DEBUG subcommands set, such as SET-ACTIVE-EXPIRE, DROP-CLUSTER-PACKET-FILTER and PAUSE-CRON."""

    active_expire: bool = True
    drop_packet_filter: int = -1
    close_link_on_drop: bool = False
    disable_deny_scripts: bool = False
    pause_cron: bool = False
    skip_checksum_validation: bool = False
