"""`pytest --hashslot-plan`: `recording.py` collects the commands of a suite, and `summary.py` gives them to `plan`."""
