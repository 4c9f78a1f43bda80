"""Settings for headless Chromium."""

# anywidget throws this if a module takes two seconds to load. `kvcore.viz.script_widget` copes.
SLOW_WIDGET_ERROR = "[anywidget] Failed to initialize model."
# These also turn off background network traffic.
FLAGS = [
    *("--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"),
    *("--disable-background-networking", "--disable-component-update"),
]
