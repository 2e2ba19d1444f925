"""Measures how often the recommended gate is right about small applications with and without a bug."""
