"""Exploration under pytest: the options, the repeated runs of a test, the budget of a suite, and the summary."""
