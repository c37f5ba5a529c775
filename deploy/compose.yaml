# Three nodes on one machine. docs/operate/deploying.md says how to make tercet.toml.
# On empty volumes the nodes wait for `tercet form`. No service runs it, because it would begin a second
# log whenever the volumes are missing.
name: tercet

x-node: &node
  image: tercet:local
  # The image is built here. One of the same name in a registry would be somebody else's.
  pull_policy: never
  command:
    - serve
    - --config=/run/secrets/tercet.toml
    - --data=/var/lib/tercet/data
    - --listen=0.0.0.0:7101
    - --peer-listen=0.0.0.0:7201
    # Kafka's clients in other containers are sent to tercet-1:9092 and so on.
    - --kafka-listen=0.0.0.0:9092
  secrets: [tercet.toml]
  # `on-failure` would leave the nodes down after a restart of the machine.
  restart: unless-stopped
  # At SIGTERM a leader hands over, and answers the requests in flight.
  stop_grace_period: 30s
  healthcheck:
    # The request has no token and stays in the container, so the certificate does not matter.
    test: [CMD, curl, --fail, --silent, --show-error, --insecure, "https://127.0.0.1:7101/readyz"]
    interval: 5s
    timeout: 3s
    start_period: 1m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536
  logging:
    # Unlike the default, this driver rotates its files.
    driver: local

services:
  tercet-1:
    <<: *node
    environment:
      TERCET_ID: "1"
      # Clients on the host come through a listener of their own, which sends them to the published ports.
      TERCET_KAFKA_LISTENERS: host=0.0.0.0:19092/127.0.0.1:9092
    ports: ["127.0.0.1:7101:7101", "127.0.0.1:9092:19092"]
    volumes: ["tercet-1:/var/lib/tercet"]
  tercet-2:
    <<: *node
    environment:
      TERCET_ID: "2"
      TERCET_KAFKA_LISTENERS: host=0.0.0.0:19092/127.0.0.1:9093
    ports: ["127.0.0.1:7102:7101", "127.0.0.1:9093:19092"]
    volumes: ["tercet-2:/var/lib/tercet"]
  tercet-3:
    <<: *node
    environment:
      TERCET_ID: "3"
      TERCET_KAFKA_LISTENERS: host=0.0.0.0:19092/127.0.0.1:9094
    ports: ["127.0.0.1:7103:7101", "127.0.0.1:9094:19092"]
    volumes: ["tercet-3:/var/lib/tercet"]

volumes:
  tercet-1:
  tercet-2:
  tercet-3:

secrets:
  tercet.toml:
    file: tercet.toml
