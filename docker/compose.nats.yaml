# A three-node nats-server cluster. It can run alongside the kvcore cluster of compose.yaml.
#
#   (umask 077; echo "NATS_PASSWORD=$(openssl rand -hex 16)" > docker/.env)      once
#   chmod a+r docker/nats.conf
#   docker compose -f docker/compose.nats.yaml up -d
#   docker compose -f docker/compose.nats.yaml down       -v deletes the data, too
#
# These servers fsync before each ack. NATS_SYNC=2m selects nats-server's own default, which acks
# first. docker/README.md explains how to run without an image registry.

name: kvcore-nats

x-server: &server
  image: ${NATS_IMAGE:-nats:2.15.2-scratch}
  restart: unless-stopped
  environment: # read by nats.conf, which needs the inner quotes
    NATS_SYNC: '"${NATS_SYNC:-always}"'
    NATS_PASSWORD: '"${NATS_PASSWORD:?set an alphanumeric password}"'
    NATS_ROUTES: '["nats://peer:${NATS_PASSWORD}@peer-nats1:6222", "nats://peer:${NATS_PASSWORD}@peer-nats2:6222", "nats://peer:${NATS_PASSWORD}@peer-nats3:6222"]'
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  nats1:
    <<: *server
    hostname: nats1
    command: [-n, nats1, -c, /etc/nats.conf, --client_advertise, "127.0.0.1:${NATS1_PORT:-5222}", --cluster_advertise, "peer-nats1:6222"]
    ports: ["127.0.0.1:${NATS1_PORT:-5222}:4222"]
    volumes: ["nats1:/data", "./nats.conf:/etc/nats.conf:ro"]
    networks:
      nats-clients: {}
      nats-peers: {aliases: [peer-nats1]}

  nats2:
    <<: *server
    hostname: nats2
    command: [-n, nats2, -c, /etc/nats.conf, --client_advertise, "127.0.0.1:${NATS2_PORT:-5223}", --cluster_advertise, "peer-nats2:6222"]
    ports: ["127.0.0.1:${NATS2_PORT:-5223}:4222"]
    volumes: ["nats2:/data", "./nats.conf:/etc/nats.conf:ro"]
    networks:
      nats-clients: {}
      nats-peers: {aliases: [peer-nats2]}

  nats3:
    <<: *server
    hostname: nats3
    command: [-n, nats3, -c, /etc/nats.conf, --client_advertise, "127.0.0.1:${NATS3_PORT:-5224}", --cluster_advertise, "peer-nats3:6222"]
    ports: ["127.0.0.1:${NATS3_PORT:-5224}:4222"]
    volumes: ["nats3:/data", "./nats.conf:/etc/nats.conf:ro"]
    networks:
      nats-clients: {}
      nats-peers: {aliases: [peer-nats3]}

networks:
  nats-peers: {internal: true}
  nats-clients: {}

volumes:
  nats1: {}
  nats2: {}
  nats3: {}
