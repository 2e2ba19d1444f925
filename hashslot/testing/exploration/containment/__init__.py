"""Keeps one run from hanging, or from disturbing the next with its processes, threads and output."""
