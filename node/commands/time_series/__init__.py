"""Time series commands (https://redis.io/docs/latest/develop/data-types/timeseries/)."""
