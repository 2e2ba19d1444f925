"""Time series: their samples, buckets and labels."""
