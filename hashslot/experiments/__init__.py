"""`hashslot experiment`: the lab's load and actions, driven by the simulator's schedules and sweeps.

`catalog.py` loads an experiment, `run_plan.py` checks each run, and `runner.py` performs it. `phases.py`, `metrics.py` and
`limits.py` judge what it has observed. `throttle.py` gives nodes a share of a core, and `existing.py` has what only a
running cluster needs.
"""
