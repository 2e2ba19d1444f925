"""The entry point of the process that runs the nodes of a test cluster: `python -m hashslot.testing`."""

from hashslot.__main__ import enter


def main() -> None:
    """Run a test cluster's nodes, taking JSON commands on stdin and replying on stdout until stdin is closed."""
    enter()
    from hashslot.cli.control import main as run

    run()


if __name__ == "__main__":
    main()
