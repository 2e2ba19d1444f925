"""What `hashslot simulate` and `hashslot experiment` share: scenarios, sweeps over their parameters, and reports.

`scenario.py` loads a scenario, `sweep.py` runs it for each combination of values, and `report.py` presents the results.
"""
