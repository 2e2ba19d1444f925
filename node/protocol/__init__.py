"""Requests, replies and errors in RESP, and the metadata of commands."""
