"""Names the findings of an exploration, describes them, and records those that the user has accepted."""
