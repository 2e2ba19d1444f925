"""The ready scenarios: each a question that a plot can answer, and an example for scenarios of your own."""
