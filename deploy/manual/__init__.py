"""Generates the manual's reference pages from the code, and adapts the Markdown files for MkDocs."""
