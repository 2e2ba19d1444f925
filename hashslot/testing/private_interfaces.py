"""The guard for uses of other libraries' private interfaces.

Users choose their own versions of pytest, the client libraries and the time mocks, so hashslot sets no upper bounds on them.
A feature that needs their internals checks for those first, and all other features keep working.
"""

from importlib.metadata import version


def require_attributes(owner: object, *names: str, library: str, feature: str) -> None:
    """Check that `owner`, an object of the distribution `library`, has the attributes `names`, which `feature` needs.

    Raises: RuntimeError if one is missing.
    """
    for name in names:
        if not hasattr(owner, name):
            raise RuntimeError(
                f"{feature} does not work with {library} {version(library)}, which lacks the attribute {name}. "
                f"Upgrade hashslot, or install an older version of {library}."
            )
