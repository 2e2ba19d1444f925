"""The search commands (FT.*)."""
