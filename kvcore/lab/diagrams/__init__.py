"""Draw a running cluster: each function collects its data and returns a `Picture`."""
