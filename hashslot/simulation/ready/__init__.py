"""The built-in scenarios. Each answers one question with a chart, and serves as an example for your own."""
