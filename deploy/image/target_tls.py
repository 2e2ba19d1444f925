"""Decides whether a whole cluster with a target uses TLS, which its health check must know. Performs I/O: one file."""

from collections.abc import Mapping, Sequence

from deploy.image.modes import find_option
from deploy.image.variables import ContainerConfigError, read_flag


def choose_target_tls(arguments: Sequence[str], environ: Mapping[str, str]) -> bool | None:
    """Return whether `hashslot up` with `arguments` should use TLS, if its `--target` has TLS by default.

    `--no-tls` or HASHSLOT_TLS=no turns TLS off. Returns None if there is no target, or the target does not default to TLS.

    Raises: ContainerConfigError if the target is invalid.
    """
    name = find_option(arguments, "target") or environ.get("HASHSLOT_TARGET")
    if not name:
        return None
    from hashslot.node.settings.target_file import TargetError, load_target  # Imported late, because it delays the start.

    try:
        if not load_target(name).tls:
            return None
    except TargetError as error:
        raise ContainerConfigError(str(error)) from None
    flags = [argument for argument in arguments if argument in ("--tls", "--no-tls")]
    return flags[-1] == "--tls" if flags else read_flag(environ, "HASHSLOT_TLS", default=True)
