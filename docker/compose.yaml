# A three-node kvcore cluster, and JupyterLab with the course.
#
#   docker compose -f docker/compose.yaml up --build -d
#   docker compose -f docker/compose.yaml logs lab          JupyterLab's address, with its token
#   docker compose -f docker/compose.yaml logs secret       the servers' addresses and password
#   docker compose -f docker/compose.yaml down              -v deletes the data and your work, too
#
# Ports are published on loopback only. Override them with N1_PORT, N2_PORT, N3_PORT and LAB_PORT.
# docker/README.md explains how to build without an image registry.

name: kvcore

x-safe: &safe
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-server: &server
  <<: *safe
  image: kvcore:compose
  pull_policy: never # `secret` builds it, so that it is built once
  command: [-c, /opt/kvcore/docker/cluster.conf]
  restart: unless-stopped
  depends_on: &after-secret
    secret: {condition: service_completed_successfully}

services:
  # Generates the cluster secret and client password on first start, then exits.
  secret:
    <<: *safe
    image: kvcore:compose
    build:
      context: ..
      dockerfile: docker/Dockerfile
      args:
        BASE: ${KVCORE_BASE:-python:3.12-slim}
    entrypoint: [python, /opt/kvcore/docker/secret.py, /secret/servers, /secret/clients]
    command: ["n1=${N1_PORT:-4222}", "n2=${N2_PORT:-4223}", "n3=${N3_PORT:-4224}"]
    network_mode: none
    healthcheck: {disable: true}
    tmpfs: [/tmp, /data] # avoids leaving an anonymous volume behind
    volumes: ["servers-secret:/secret/servers", "clients-secret:/secret/clients"]

  n1:
    <<: *server
    hostname: n1
    environment: {CLIENT_ADDRESS: "127.0.0.1:${N1_PORT:-4222}", PEER_ADDRESS: "peer-n1:6222"}
    ports: ["127.0.0.1:${N1_PORT:-4222}:4222"]
    volumes: ["n1:/data", "servers-secret:/secret/servers:ro"]
    networks:
      clients: {}
      peers: {aliases: [peer-n1]}

  n2:
    <<: *server
    hostname: n2
    environment: {CLIENT_ADDRESS: "127.0.0.1:${N2_PORT:-4223}", PEER_ADDRESS: "peer-n2:6222"}
    ports: ["127.0.0.1:${N2_PORT:-4223}:4222"]
    volumes: ["n2:/data", "servers-secret:/secret/servers:ro"]
    networks:
      clients: {}
      peers: {aliases: [peer-n2]}

  n3:
    <<: *server
    hostname: n3
    environment: {CLIENT_ADDRESS: "127.0.0.1:${N3_PORT:-4224}", PEER_ADDRESS: "peer-n3:6222"}
    ports: ["127.0.0.1:${N3_PORT:-4224}:4222"]
    volumes: ["n3:/data", "servers-secret:/secret/servers:ro"]
    networks:
      clients: {}
      peers: {aliases: [peer-n3]}

  # /secret/clients/url has the three servers' URLs. docker/README.md shows a cell that uses them.
  lab:
    <<: *safe
    image: kvcore-lab:compose
    build:
      context: ..
      dockerfile: docker/lab.Dockerfile
      args:
        BASE: ${KVCORE_LAB_BASE:-python:3.12-slim}
    restart: unless-stopped
    init: true # reaps the orphans of a killed kernel
    environment:
      JUPYTER_PORT: ${LAB_PORT:-8888} # same as the host port, so the logged URL works
    command: [kvcore, lab, --ip=0.0.0.0]
    depends_on: *after-secret
    ports: ["127.0.0.1:${LAB_PORT:-8888}:${LAB_PORT:-8888}"]
    volumes: ["work:/home/kvcore", "clients-secret:/secret/clients:ro"]
    networks: [clients]

networks:
  peers: {internal: true}
  clients: {}

volumes:
  servers-secret: {}
  clients-secret: {}
  n1: {}
  n2: {}
  n3: {}
  work: {}
