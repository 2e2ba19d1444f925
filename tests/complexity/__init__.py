"""Tests that the cost of a request does not grow with the amount of data."""
