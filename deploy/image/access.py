"""Applies the rules of `hashslot up` for passwords (`protection.py`) to a container. Performs I/O: files.

The image adds one rule: a server that is given a password, an ACL file or TLS in a form that it ignores does not start
without that protection. Heavy modules are imported where they are used, because they delay the start of a single server.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from deploy.healthcheck import YES_SPELLINGS
from deploy.image.modes import find_directory
from deploy.image.mounts import has_data
from deploy.image.variables import NO_PASSWORD, REUSE_PASSWORD, ContainerConfigError, list_set_variables, read_flag
from hashslot.local.errors import LaunchError
from hashslot.local.launching.node_options import may_restrict_default_user
from hashslot.local.spec.options import NO_OPTIONS, NodeOptions
from hashslot.node.access.login_changes import USER_PREFIX
from hashslot.node.base.files import write_atomically
from hashslot.node.settings.config import Config

if TYPE_CHECKING:
    from hashslot.local.spec.protection import Protection

PROTECTION_FILE = "protection.json"
_ACCESS_OPTIONS = {"include", "include-shared", "", "aclfile", "requirepass", "tls-port", "tls-cluster"}
"""The options that can protect a server, besides its users. "" is a configuration file."""
_ACL_FILE_VARIABLE = re.compile(r"(?i)(REDIS|VALKEY|HASHSLOT)_ACL_?FILE(_FILE)?")
_OPTION_VARIABLES = ("REDIS_ARGS", "REDIS_EXTRA_FLAGS", "VALKEY_EXTRA_FLAGS")
"""The variables that hold options. They remain in the environment only if the server has not got those."""


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Raise a LaunchError of the block as a ContainerConfigError."""
    try:
        yield
    except LaunchError as error:
        raise ContainerConfigError(str(error)) from None


def protect_member(config: Config, directory: Path, environ: Mapping[str, str], *, is_rotating: bool = False) -> None:
    """Check that the member with `config` may start on the volume `directory`, and store its protection there.

    `is_rotating` says that `config` has the two passwords of deploy/rotate_password.

    Raises: ContainerConfigError if it may not; OSError if the file cannot be read or written.
    """
    from hashslot.local.spec.protection import Protection, make_private

    path = directory / PROTECTION_FILE
    try:
        stored = msgspec.json.decode(path.read_bytes(), type=Protection) if path.exists() else None
    except ValueError as error:
        raise ContainerConfigError(f"{path} is damaged ({error}). Check HASHSLOT_PASSWORD, and delete the file.") from None
    in_kubernetes = "every pod of Kubernetes can reach this one" if environ.get("KUBERNETES_SERVICE_HOST") else ""
    protection = _decide(stored or Protection(), config, environ, in_kubernetes, is_rotating=is_rotating)
    is_unrecorded = stored is None and (has_data(directory) or (directory / "nodes.conf").exists())
    if is_unrecorded and not protection.requires_login and not read_flag(environ, NO_PASSWORD):
        raise ContainerConfigError(
            f"This volume has data, but no {PROTECTION_FILE} that shows whether it has had a password. "
            f"Set HASHSLOT_PASSWORD. To run without one, set {NO_PASSWORD}=yes once."
        )
    make_private(directory, keeps_group=stored is not None)
    if protection != stored:
        write_atomically(path, msgspec.json.encode(protection), 0o600)


def protect_whole_cluster(arguments: Sequence[str], environ: Mapping[str, str]) -> None:
    """Check that `hashslot up` with `arguments` may serve HASHSLOT_ADDRESS. That command applies the other rules.

    Raises: ContainerConfigError if it may not.
    """
    from hashslot.local.spec.protection import Protection

    if (config := read_access_settings(["up", *arguments])) is not None:
        _decide(Protection(), config, environ)


def _decide(
    stored: Protection, config: Config, environ: Mapping[str, str], exposure: str = "", *, is_rotating: bool = False
) -> Protection:
    """Call `decide_protection` with the container's variables. Raises: ContainerConfigError."""
    from hashslot.local.spec.protection import Remedies, decide_protection, is_loopback

    if not is_loopback(address := environ.get("HASHSLOT_ADDRESS") or "127.0.0.1"):
        exposure = f"HASHSLOT_ADDRESS is {address}"
    is_waived, may_reuse = read_flag(environ, NO_PASSWORD), read_flag(environ, REUSE_PASSWORD)
    source = "the Secret `hashslot`" if environ.get("KUBERNETES_SERVICE_HOST") else "under Compose, in .env"
    variables = "HASHSLOT_PASSWORD and HASHSLOT_NEW_PASSWORD" if is_rotating else "HASHSLOT_PASSWORD"
    remedies = Remedies(f"{variables} ({source})", f"{NO_PASSWORD}=yes", f"{NO_PASSWORD}=yes", f"{REUSE_PASSWORD}=yes")
    with _translate_errors():
        return decide_protection(
            stored, config, remedies, may_remove=is_waived, may_reuse=may_reuse, exposure="" if is_waived else exposure
        )


def read_access_settings(arguments: Sequence[str]) -> Config | None:
    """Return the logins and TLS ports of `hashslot up` or `hashslot node` with `arguments`, including stored ones.

    Returns None if they are invalid, which that command reports itself.
    """
    import click

    from hashslot.cli.main import expand_setting_options
    from hashslot.local.launching.cluster_dir import CorruptManifestError, read_manifest
    from hashslot.node.runtime.configuration import read_config
    from hashslot.node.settings.config_file import ConfigFileError

    with suppress(click.BadParameter, ConfigFileError, CorruptManifestError, OSError):
        options = NodeOptions.parse(expand_setting_options(arguments[1:]))
        if arguments[0] == "up":
            manifest = read_manifest(directory) if (directory := find_directory(arguments)) else None
            stored = manifest.options if manifest and "no-password" not in options else NO_OPTIONS
            options = (stored + options).share_includes()
        elif "-" in arguments:  # Only the node may read its standard input.
            return None
        return read_config(options.only({*_ACCESS_OPTIONS, *(USER_PREFIX + name for name in options.users)}).arguments)
    return None


def refuse_ignored_protection(config: Config, environ: Mapping[str, str], findings: Sequence[str], *, has_tls: bool) -> None:
    """Check that a server with `config` has the protection that `environ` and the warnings `findings` show to be meant.

    Raises: ContainerConfigError if it does not.
    """
    ignored = {name: environ[name].lower() for name in list_set_variables(environ, _OPTION_VARIABLES)}
    flags = list_set_variables(environ, ("HASHSLOT_TLS", "REDIS_TLS_ENABLED"))
    tls_names = [name for name in flags if environ[name].strip().lower() in YES_SPELLINGS]
    tls_names += [name for name, options in ignored.items() if re.search(r"--tls-port[ =]+[1-9]", options)]
    if tls_names and not has_tls:
        raise ContainerConfigError(
            f"{tls_names[0]} has no effect on this server, which would run without TLS. "
            "Add the TLS settings to the command, or remove the variable."
        )
    findings = [*findings]
    for name, value in environ.items():
        if value and _ACL_FILE_VARIABLE.fullmatch(name):
            findings.append(f"{name} is IGNORED. To apply it, add --aclfile to the command.")
        elif re.search(r"--(aclfile|user)\b", ignored.get(name, "")):
            findings.append(f"{name} is IGNORED. To apply its users, move its options to the command.")
    if may_restrict_default_user(config) and config.requirepass:
        findings.append("The default user's rules REPLACE the password. Set it in those rules.")
    if not findings or read_flag(environ, NO_PASSWORD):
        return
    from hashslot.local.spec.protection import read_protection

    with _translate_errors():
        if not read_protection(config).requires_login:
            raise ContainerConfigError(
                f"The server would let anyone in. {' '.join(findings)} To run without a password, set {NO_PASSWORD}=yes."
            )
