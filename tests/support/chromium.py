"""Settings for headless Chromium."""

# anywidget drops all messages to a widget that takes two seconds to load, as on a busy machine.
EXTEND_WIDGET_TIMEOUT = """{
    const timeout = AbortSignal.timeout.bind(AbortSignal);
    const expired = {addEventListener: (_, listener) => listener()};
    AbortSignal.timeout = (ms) => {
        if (ms !== 2000) return timeout(ms);
        return window.isStalled ? expired : timeout(600000);
    };
}"""
# These also turn off background network traffic.
FLAGS = [
    *("--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"),
    *("--disable-background-networking", "--disable-component-update"),
]
