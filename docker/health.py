"""Container health check: exit with 0 if the server is healthy, or 1 otherwise.

    health.py PORT PATH

kvcore's `/healthz` returns 200 once the server has caught up with its stream leaders. The check
runs every two seconds in each container, so it uses a plain socket to avoid slow imports. See the
server log for the cause of a failure.
"""

import socket
import sys

TIMEOUT_SECONDS = 4


def main() -> int:
    port, path = sys.argv[1:]
    try:
        with socket.create_connection(("127.0.0.1", int(port)), TIMEOUT_SECONDS) as connection:
            host = f"Host: 127.0.0.1:{port}"
            request = f"GET {path} HTTP/1.1\r\n{host}\r\nConnection: close\r\n\r\n"
            connection.sendall(request.encode())
            status_line = connection.recv(64).split()
    except OSError:  # connection refused or timed out
        return 1
    return 0 if status_line[1:2] == [b"200"] else 1


if __name__ == "__main__":
    sys.exit(main())
