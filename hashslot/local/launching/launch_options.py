"""The options with which a local cluster is launched, from the command line or from a controlling program. No I/O."""

from pathlib import Path

from msgspec import Struct, field


class LaunchOptions(Struct, omit_defaults=True):
    """The options of `hashslot up`. None means not specified. `options` are command-line options for every node."""

    nodes: int | None = None
    replicas: int | None = None
    port: int | None = None
    bind: str | None = None
    directory: Path | None = None
    tls: bool | None = None
    """Use TLS for all connections, with generated certificates."""
    zones: int | None = None
    """The number of availability zones over which the nodes of each shard are spread."""
    restart: bool = False
    with_parent: bool = False
    """Stop when the process that started the launcher exits."""
    accept_data_loss: bool = False
    """Make a shard serve the data that it has, if none of its nodes is known to have all."""
    allow_eviction: bool = False
    """Allow `options` to lower `maxmemory` below what the nodes may hold."""
    program: str = ""
    """The path of a redis-server or valkey-server to run in place of hashslot. Its nodes are not joined to a cluster."""
    clustered: bool = True
    """If False, each node is a standalone server."""
    options: list[str] = field(default_factory=list)
    sentinels: int = 0
    """How many of the first nodes are Sentinel endpoints. They have `sentinel_settings` instead of `options`."""
    sentinel_settings: dict[str, str] = field(default_factory=dict)
    shards: int | None = None
    """The size of the cluster, instead of `nodes`."""
    no_password: bool = False
    """Allow `options` to remove the stored password."""
    reuse_password: bool = False
    """Allow `options` to have a password that has been revoked."""
    password_variable: str = ""
    """The name of a variable that has a password, so that the user may believe that it protects the cluster."""
