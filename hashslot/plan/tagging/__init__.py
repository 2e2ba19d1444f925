"""Propose hash tags, and measure their effects."""
