"""Turn command-line flags and a configuration file into a server's settings."""
