"""A client that writes time series and filters under defaults that no other node has.

Each transaction changes the settings, writes, and changes them back. Replicas, the targets of migrations, and a node that
loads its AOF therefore apply the writes under other defaults, and must still hold the oracle's data.
"""

from itertools import chain

from hashslot.node.settings.config import Config
from tests.system.generated.clients import Client
from tests.system.generated.requests import build_transaction
from tests.system.generated.router import Router
from tests.system.generated.world import MODULE_DEFAULTS

_BUILT_IN = {name: str(getattr(Config, name.replace("-", "_")).default) for name in MODULE_DEFAULTS}
_OTHER = {
    "ts-chunk-size-bytes": "48", "ts-duplicate-policy": "last", "ts-ignore-max-time-diff": "4",
    "ts-ignore-max-val-diff": "2.5", "ts-retention-policy": "8", "bf-error-rate": "0.3", "bf-expansion-factor": "0",
    "bf-initial-size": "2", "cf-bucket-size": "3", "cf-expansion-factor": "0", "cf-initial-size": "2",
    "cf-max-iterations": "1",
}  # fmt: skip
_WRITES = {
    "TS": ("CREATE", "ADD # #", "ADD # # LABELS a b", "MADD # # key # #", "INCRBY # TIMESTAMP #", "DECRBY # TIMESTAMP #"),
    "BF": ("RESERVE 0.1 2", "RESERVE 0.1 2 NONSCALING", "ADD #", "MADD # # #", "INSERT ITEMS #", "INSERT ERROR 0.1 ITEMS #"),
    "CF": ("RESERVE 8", "RESERVE 8 BUCKETSIZE 1", "ADD #", "ADDNX #", "INSERT ITEMS # # #", "INSERTNX CAPACITY 8 ITEMS #"),
}
"""The commands by their prefix, without the first key. # is a small number."""


def write_under_other_defaults(client: Client) -> None:
    """Create and change series and filters, under the built-in defaults or a mix of them and others."""
    world, random = client.world, client.random
    client.router = Router(world, random, "admin")
    usual = MODULE_DEFAULTS if world.features.module_defaults else _BUILT_IN
    for turn, _ in enumerate(world.take_turns(0.2)):
        sources = random.choice(([_BUILT_IN], [_OTHER], [_BUILT_IN, _OTHER, MODULE_DEFAULTS]))
        prefix = random.choice(("TS", *_WRITES))
        key = client.choose_key(f"{prefix}{turn // 12}".encode())  # Older keys stay as they are for the final comparison.
        commands = [_build_config_set({name: random.choice(sources)[name] for name in usual})]
        for write in random.choices(_WRITES[prefix], k=4):
            name, *args = f"{prefix}.{write}".encode().split()
            commands.append([name, key, *({b"#": b"%d" % random.randrange(12), b"key": key}.get(arg, arg) for arg in args)])
        client.execute(build_transaction([*commands, _build_config_set(usual)], [key]))


def _build_config_set(settings: dict[str, str]) -> list[bytes]:
    return [arg.encode() for arg in ("CONFIG", "SET", *chain(*settings.items()))]
