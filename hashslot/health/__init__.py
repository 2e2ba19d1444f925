"""A cluster as observed from outside, and the one decision of its health. No I/O.

`observed.py` is the model, `checks.py` finds its problems, `verdict.py` decides, and `remedies.py` advises.
"""
