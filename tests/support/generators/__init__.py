"""Values, requests, payloads and loads for tests."""
