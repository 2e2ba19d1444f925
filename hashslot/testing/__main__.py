"""The entry point of the process that runs the nodes of a test cluster: `python -m hashslot.testing`."""

from hashslot.__main__ import enter


def main() -> None:
    """Serve the control channel on standard input and output until the test process closes it."""
    enter()
    from hashslot.cli.control import main as run

    run()


if __name__ == "__main__":
    main()
