# Three name servers as one, and a program that serves an object.
#
# The nodes are on one machine here; for real safety, run one of them on each of three machines. The key of the cluster is
# in `.env` beside this file: (umask 077; echo "HEARTH_CLUSTER_KEY=$(openssl rand -hex 32)" > .env)

x-node: &node
  image: hearth
  # Only alpha builds the image: services that build one name at the same time collide.
  pull_policy: never
  restart: unless-stopped
  # hearthd accepts a key of root that only its group can read. Older engines fail to give a secret to the image's user.
  # Compose 2.26 warns that it ignores `mode`, but applies it to a secret from the environment, as this one is.
  secrets: [{source: cluster-key, mode: 0440}]
  group_add: ["0"]

x-settings: &settings
  HEARTH_STORAGE: rocksdb:/var/lib/hearth/names
  HEARTH_SNAPSHOT_DIR: /var/lib/hearth/snapshots
  HEARTH_INITIAL_CLUSTER: 1=alpha:9092,2=beta:9092,3=gamma:9092
  HEARTH_CLUSTER_KEY_FILE: /run/secrets/cluster-key
  HEARTH_HTTP: "9093"
  # For `docker compose exec … nsctl`: only the key administers.
  NSCTL_CLUSTER_KEY_FILE: /run/secrets/cluster-key

services:
  alpha:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Containerfile
    hostname: alpha
    command: [hearthd, --host=alpha, --node-id=1]
    environment: *settings
    healthcheck: {test: [CMD, hearthd, probe, "alpha:9093"], interval: 10s}
    volumes: ["alpha:/var/lib/hearth"]
    # A port that is published on all addresses bypasses ufw, and these nodes have no access rules.
    ports: ["127.0.0.1:9090:9090", "127.0.0.1:9093:9093"]
  beta:
    <<: *node
    depends_on: [alpha]
    hostname: beta
    command: [hearthd, --host=beta, --node-id=2]
    environment: *settings
    healthcheck: {test: [CMD, hearthd, probe, "beta:9093"], interval: 10s}
    volumes: ["beta:/var/lib/hearth"]
  gamma:
    <<: *node
    depends_on: [alpha]
    hostname: gamma
    command: [hearthd, --host=gamma, --node-id=3]
    environment: *settings
    healthcheck: {test: [CMD, hearthd, probe, "gamma:9093"], interval: 10s}
    volumes: ["gamma:/var/lib/hearth"]

  thermometer:
    build:
      dockerfile_inline: |
        FROM python:3-slim
        RUN pip install Pyro5
    hostname: thermometer
    restart: unless-stopped
    command: [python, -u, /srv/thermometer.py]
    volumes: ["../examples/thermometer.py:/srv/thermometer.py:ro", "../python/hearth:/srv/hearth:ro"]
    healthcheck:
      test: [CMD, python, -c, "import Pyro5.api; Pyro5.api.Proxy('PYRONAME:lab.thermometer').celsius()"]
      interval: 10s
    environment:
      PYRO_NS_HOST: alpha       # broadcasts do not leave a container's network
      PYRO_HOST: thermometer    # other containers reach the object under this name

secrets:
  cluster-key:
    environment: HEARTH_CLUSTER_KEY

volumes:
  alpha:
  beta:
  gamma:
