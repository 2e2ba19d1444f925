"""Whether a request costs more where there is more data."""
