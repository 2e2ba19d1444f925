"""The entry point of a launcher that another process controls: `python -m hashslot.local`."""

from hashslot.node.base.installation import pin_installation
from hashslot.node.base.subprocesses import raise_gc_thresholds


def main() -> None:
    """Run a cluster's nodes, taking JSON commands on stdin and replying on stdout until stdin is closed."""
    raise_gc_thresholds()
    pin_installation()
    from hashslot.local.control import main as run

    run()


if __name__ == "__main__":
    main()
