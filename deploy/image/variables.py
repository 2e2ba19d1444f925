"""A container's environment variables, and the warnings about those that have no effect. Performs I/O: secret files.

People bring the variables of the image that hashslot's replaces. The code that applies one of them takes it out of the
environment, so every such variable that reaches the server has had no effect, and the server's program names it. Passwords
stay in the environment, and are compared with the one that the server finally requires.
"""

import os
import re
import sys
from collections.abc import Collection, Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from deploy.healthcheck import YES_SPELLINGS
from hashslot.node.settings.durability import DURABLE_STORAGE

GROKZEN_VARIABLES = ("IP", "INITIAL_PORT", "MASTERS", "SLAVES_PER_MASTER", "BIND_ADDRESS", "STANDALONE", "SENTINEL")
_BITNAMI_VARIABLES = (
    "ALLOW_EMPTY_PASSWORD", "BITNAMI_DEBUG", "REDIS_ACLFILE", "REDIS_ALLOW_REMOTE_CONNECTIONS", "REDIS_AOF_ENABLED",
    "REDIS_CLUSTER_ANNOUNCE_BUS_PORT", "REDIS_CLUSTER_ANNOUNCE_HOSTNAME", "REDIS_CLUSTER_ANNOUNCE_IP",
    "REDIS_CLUSTER_ANNOUNCE_PORT", "REDIS_CLUSTER_CREATOR", "REDIS_CLUSTER_DNS_LOOKUP_RETRIES",
    "REDIS_CLUSTER_DNS_LOOKUP_SLEEP", "REDIS_CLUSTER_DYNAMIC_IPS", "REDIS_CLUSTER_PREFERRED_ENDPOINT_TYPE",
    "REDIS_CLUSTER_REPLICAS", "REDIS_CLUSTER_SLEEP_BEFORE_DNS_LOOKUP", "REDIS_DATABASE", "REDIS_DATA_DIR",
    "REDIS_DISABLE_COMMANDS", "REDIS_DNS_RETRIES", "REDIS_EXTRA_FLAGS", "REDIS_IO_THREADS", "REDIS_IO_THREADS_DO_READS",
    "REDIS_MASTER_HOST", "REDIS_MASTER_PORT_NUMBER", "REDIS_MASTER_USER", "REDIS_NODES", "REDIS_OVERRIDES_FILE",
    "REDIS_PORT_NUMBER", "REDIS_RDB_POLICY", "REDIS_RDB_POLICY_DISABLED", "REDIS_REPLICATION_MODE", "REDIS_REPLICA_IP",
    "REDIS_REPLICA_PORT", "REDIS_SENTINEL_HOST", "REDIS_SENTINEL_MASTER_NAME", "REDIS_SENTINEL_PORT_NUMBER",
    "REDIS_TLS_AUTH_CLIENTS", "REDIS_TLS_CA_DIR", "REDIS_TLS_CA_FILE", "REDIS_TLS_CERT_FILE", "REDIS_TLS_DH_PARAMS_FILE",
    "REDIS_TLS_ENABLED", "REDIS_TLS_KEY_FILE", "REDIS_TLS_KEY_FILE_PASS", "REDIS_TLS_PORT", "REDIS_TLS_PORT_NUMBER",
    "REDIS_USER",
)  # fmt: skip
_OTHER_VARIABLES = (
    "ENABLE_SOURCE_AWARE_CONFIG_REWRITE", "VALKEY_EXTRA_FLAGS", "REDIS_ARGS", "REDISBLOOM_ARGS", "REDISEARCH_ARGS",
    "REDISGEARS_ARGS", "REDISGRAPH_ARGS", "REDISJSON_ARGS", "REDISTIMESERIES_ARGS",
)  # fmt: skip
"""Those of the official image, of Valkey's and of Redis Stack's."""
_PASSWORD_VARIABLES = (
    "HASHSLOT_PASSWORD", "REDIS_PASSWORD", "REDIS_REQUIREPASS", "REDIS_MASTER_PASSWORD", "REDIS_PASS", "PASSWORD",
)  # fmt: skip
"""The variables in which a file may expect a server to find its password, including those of derived images."""
_LIKELY_PASSWORD = re.compile(
    r"(?i)(?!.*(TLS|EMPTY)|HASHSLOT_(NO|REUSE)_PASSWORD$).*(REQUIREPASS|(REDIS|VALKEY|HASHSLOT).*(PASS|PWD|_AUTH$)).*"
)
"""Other names that suggest a password. They may be meant for another server, so they matter only if this one has none."""
ROTATION_VARIABLES = ("HASHSLOT_NEW_PASSWORD", "HASHSLOT_OLD_PASSWORD")
"""The passwords that a member accepts besides HASHSLOT_PASSWORD, while deploy/rotate_password replaces that one."""
NO_PASSWORD = "HASHSLOT_NO_PASSWORD"
"""The variable that lets a container run without a password where it would otherwise refuse to."""
REUSE_PASSWORD = "HASHSLOT_REUSE_PASSWORD"
"""The variable that lets a volume return to a password that it has replaced."""
_FILE_SUFFIX = "_FILE"


class ContainerConfigError(Exception):
    """The container's variables or command are invalid. The message is shown to the user."""


def warn(text: str) -> None:
    """Print the warning `text` to the container's log."""
    print(f"hashslot: WARNING: {text}", file=sys.stderr, flush=True)


def is_server_image(environ: Mapping[str, str]) -> bool:
    """Return whether `environ` is that of `hashslot:server`, and not of the default image."""
    return environ.get("HASHSLOT_IMAGE") == "server"


def has_single_server_variables(environ: Mapping[str, str]) -> bool:
    """Return whether `environ` has a variable that was meant for the image of one server."""
    return bool(list_set_variables(environ, (*_BITNAMI_VARIABLES, *_OTHER_VARIABLES, "REDIS_PASSWORD")))


def _list_spellings(name: str) -> list[str]:
    """Return `name` and, for a variable of Bitnami's Redis images, its names in Bitnami's Valkey images.

    VALKEY_EXTRA_FLAGS is no such twin, because it also belongs to Valkey's own image.
    """
    is_bitnamis = name in (*_BITNAMI_VARIABLES, "REDIS_PASSWORD", "REDIS_MASTER_PASSWORD") and name != "REDIS_EXTRA_FLAGS"
    twin = name.replace("REDIS_", "VALKEY_") if is_bitnamis else name
    return list(dict.fromkeys((name, twin, twin.replace("_MASTER_", "_PRIMARY_"))))


class Variables:
    """An environment from which variables are taken as they are applied. An empty variable counts as unset."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        """Start with a copy of `environ`."""
        self.remaining = dict(environ)

    def spell(self, name: str) -> str:
        """Return the spelling of `name` that the environment uses, which may be that of Bitnami's Valkey images."""
        spellings = _list_spellings(name)
        return next(
            (each for each in spellings if self.remaining.get(each) or self.remaining.get(each + _FILE_SUFFIX)), name
        )

    def has(self, name: str) -> bool:
        """Return whether the variable `name` or its `_FILE` variant is non-empty, and has not been consumed by `take`."""
        return bool(list_set_variables(self.remaining, [name]))

    def take(self, name: str, default: str = "") -> str:
        """Remove the variable `name` and return its value. If `NAME_FILE` is set, that file's content overrides it.

        Raises: ContainerConfigError if the file cannot be read.
        """
        name = self.spell(name)
        value, path = self.remaining.pop(name, ""), self.remaining.pop(name + _FILE_SUFFIX, "")
        try:
            return (_read_secret(path) if path else value) or default
        except OSError as error:
            raise ContainerConfigError(f"{name}{_FILE_SUFFIX}: cannot read {path}: {error.strerror}") from None

    def take_number(self, name: str, default: int, minimum: int = 0) -> int:
        """Remove the variable `name`, and return its value as an integer, or `default` if it is unset or empty.

        Raises: ContainerConfigError if the value is not an unsigned integer, or is below `minimum`.
        """
        name = self.spell(name)
        text = self.take(name, str(default)).strip()
        if not text.isdecimal() or int(text) < minimum:
            raise ContainerConfigError(f"{name}: {text!r} is not a number of at least {minimum}")
        return int(text)

    def take_flag(self, name: str, default: bool = False) -> bool:
        """Remove the variable `name`, and return its value as a boolean, or `default` if it is not set.

        Raises: ContainerConfigError if it is neither yes nor no.
        """
        name = self.spell(name)
        text = self.take(name, str(default))
        if text.strip().lower() not in ("yes", "true", "1", "no", "false", "0"):
            raise ContainerConfigError(f"{name}: {text!r} is neither yes nor no")
        return text.strip().lower() in ("yes", "true", "1")


def read_flag(environ: Mapping[str, str], name: str, default: bool = False) -> bool:
    """Return hashslot's own variable `name` of `environ` as a boolean, or `default` if it is unset or empty.

    Raises: ContainerConfigError if it is neither yes nor no.
    """
    text = environ.get(name) or str(default)
    spelling = text.strip().lower()
    if spelling not in (*YES_SPELLINGS, "no", "false", "0", "off"):
        raise ContainerConfigError(f"{name}: {text!r} is neither yes nor no")
    return spelling in YES_SPELLINGS


def _read_secret(path: str) -> str:
    """Return the text of the file at `path` without its final line ends. Raises: OSError if it cannot be read."""
    return Path(path).read_text(encoding="utf-8-sig", errors="surrogateescape").rstrip("\r\n")


def describe_ignored_variables(environ: Mapping[str, str], passwords: Collection[str]) -> list[str]:
    """Return the warnings about the other images' variables in `environ`, the environment that has reached a server.

    A password is not ignored if it is among `passwords`, which the server got in another way.
    """
    names = list_set_variables(environ, (*GROKZEN_VARIABLES, *_BITNAMI_VARIABLES, *_OTHER_VARIABLES, *ROTATION_VARIABLES))
    warnings = describe_ignored_password_variables(environ, passwords)
    if names:
        warnings.append(f"The image does not apply these variables to this server: {', '.join(names)}.")
    return warnings


def describe_ignored_password_variables(environ: Mapping[str, str], passwords: Collection[str]) -> list[str]:
    """Return a warning for each variable in `environ` with a password that is not among the server's `passwords`."""
    ignored = [
        name for name in list_set_variables(environ, _PASSWORD_VARIABLES) if _read_value(environ, name) not in passwords
    ]
    ignored += [
        name
        for name in environ
        if "requirepass" in environ[name].lower() and not any(each and each in environ[name] for each in passwords)
    ]
    if not any(passwords):
        ignored += [name for name in environ if environ[name] and name not in ignored and _LIKELY_PASSWORD.fullmatch(name)]
    return [f"The password in {name} is IGNORED. To require it, add --requirepass to the command." for name in ignored]


def _read_value(environ: Mapping[str, str], name: str) -> str | None:
    """Return the value of the variable `name`, or the content of the file that it names. None if that is unreadable."""
    with suppress(OSError):
        return _read_secret(environ[name]) if name.endswith(_FILE_SUFFIX) else environ[name]
    return None


def list_set_variables(environ: Mapping[str, str], names: Collection[str]) -> list[str]:
    """Return the variables among `names` that are non-empty in `environ`, in any spelling or `_FILE` variant."""
    spellings = [spelling for name in names for spelling in _list_spellings(name)]
    return [variable for name in spellings for variable in (name, name + _FILE_SUFFIX) if environ.get(variable)]


def read_own_settings(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the settings of every server in this container: the image's defaults, and those of hashslot's variables.

    Raises: ContainerConfigError if a variable is invalid.
    """
    # Access is controlled by port publishing: the compose file publishes ports only on the host's loopback interface.
    settings = {"bind": "0.0.0.0", "protected-mode": "no"}
    if password := environ.get("HASHSLOT_PASSWORD"):
        settings |= {"requirepass": password, "masterauth": password}
    if target := environ.get("HASHSLOT_TARGET"):
        settings["target"] = target
    if read_flag(environ, "HASHSLOT_SYNC"):
        # The containers of one machine lose power together. Only an fsynced AOF then keeps a node in its in-sync set.
        settings |= {"sync-eligible": "yes", "appendfsync": DURABLE_STORAGE["appendfsync"]}
    elif environ.get("HASHSLOT_SYNC"):
        settings["sync-eligible"] = "no"
    if version := environ.get("HASHSLOT_REDIS_VERSION"):
        settings["redis-version"] = version
    if version := environ.get("HASHSLOT_VALKEY_VERSION"):
        settings["valkey-version"] = version
    return settings


def take_rotation_settings(variables: Variables) -> dict[str, str]:
    """Return the setting with which a member also accepts the passwords in `ROTATION_VARIABLES`, or {} if none is set.

    Raises: ContainerConfigError if one is set without HASHSLOT_PASSWORD.
    """
    others = [password for name in ROTATION_VARIABLES if (password := variables.take(name))]
    if not others:
        return {}
    current = variables.remaining.get("HASHSLOT_PASSWORD")
    if not current:
        raise ContainerConfigError(f"{' and '.join(ROTATION_VARIABLES)} need HASHSLOT_PASSWORD. Set that variable instead.")
    # Unlike a password, its digest needs no quoting in a rule.
    digests = [f"#{sha256(os.fsencode(password)).hexdigest()}" for password in (current, *others)]
    return {"user": f"default on {' '.join(digests)} ~* &* +@all"}
