"""The ways in which the start of a local cluster ends early."""

from hashslot.node.base.system_errors import describe_missing_package


class StartInterrupted(Exception):
    """A stop was requested while the cluster was starting."""


class LaunchError(Exception):
    """The cluster cannot be started. The message is one line with the reason and a remedy."""


class PortUnavailable(LaunchError):
    """A node's port cannot be bound. A later attempt may succeed."""


class ProcessRefused(LaunchError, OSError):
    """The operating system has refused to create a node's process, for example for lack of memory."""


class LauncherExited(LaunchError):
    """The launcher of a cluster has exited instead of answering a request, as it does when its last node has ended."""


def describe_failed_start(error: BaseException) -> str | None:
    """Return one line to print instead of the traceback if `error` means that the installation is incomplete, else None."""
    if isinstance(error, ImportError) and error.name == "hashslot.node.native.core":
        return str(error)  # HASHSLOT_NATIVE=1 is set, but the native engine is not built.
    return describe_missing_package(error)


def describe_refused_process(name: str, reason: str | None) -> str:
    """Return the message, with a remedy, for the process `name` that the system has refused to create for `reason`."""
    return f"Cannot start {name}: {reason}. Check the free memory, and the limits on processes and open files."
