"""The executor: it admits, routes, runs and propagates each request."""
