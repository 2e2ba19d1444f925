"""The report of a plan, and its forms for the terminal and the browser."""
