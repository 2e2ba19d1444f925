"""Connects a request or an error to the application's code: the line that sends it, and the handler that catches it."""
