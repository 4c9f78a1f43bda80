"""Build a Docker image from the local nats-server binary, and print its name.

    export NATS_IMAGE=$(.venv/bin/python docker/nats_image.py)
    docker compose -f docker/compose.nats.yaml up -d

Use this when no image registry is reachable. `make tools` builds nats-server if Go is installed.
`Cluster.docker(3, image="nats")` uses the same image.
"""

import sys

from kvcore.cluster.docker.engine import NoEngineError, engine
from kvcore.cluster.docker.images import ImageError, ensure_image


def main() -> int:
    def print_progress(line: str) -> None:
        print(line, file=sys.stderr, flush=True)

    try:
        with engine() as client:
            print(ensure_image(client, "nats", print_progress))
    except (NoEngineError, ImageError) as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
