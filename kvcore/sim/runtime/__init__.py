"""Virtual time: the event loop, the code that runs on it, clocks and patches."""
