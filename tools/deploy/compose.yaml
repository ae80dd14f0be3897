# Three secured nodes, the web process and a worker pool on one machine.
# raftnet/docs/operating/containers.md has the steps: the secret file and the tokens come first.
name: raftnet

x-common: &common
  image: raftnet
  pull_policy: never
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *common
  environment:                  # also for the health check and for `docker compose exec`
    RAFTNET_SERVERS: &servers node1:5001,node2:5001,node3:5001
    RAFTNET_SECRET_FILE: /run/secrets/cluster
  secrets: [cluster]
  mem_limit: 1g                 # a node uses half of it, and keeps the rest for snapshots
  stop_grace_period: 30s        # to transfer leadership and sync the disk
  healthcheck:
    test: [CMD, raftnet, ready, "127.0.0.1:5001"]
    interval: 5s
    timeout: 5s
    start_period: 10m           # a large node needs time to load its data

services:
  node1:
    <<: *node
    command: [node, "node1:5001", --bind, "0.0.0.0:5001", --data, /data/node, --cluster, *servers]
    volumes: ["node1:/data"]

  node2:
    <<: *node
    command: [node, "node2:5001", --bind, "0.0.0.0:5001", --data, /data/node, --cluster, *servers]
    volumes: ["node2:/data"]

  node3:
    <<: *node
    command: [node, "node3:5001", --bind, "0.0.0.0:5001", --data, /data/node, --cluster, *servers]
    volumes: ["node3:/data"]

  web:
    <<: *common
    command: [web, --listen, "0.0.0.0:8080", --https, /data/https, --plots, /data/plots,
              --allowed-host, web]
    environment:
      RAFTNET_URL: ${WEB_URL:-}
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["web:/data"]
    mem_limit: 512m
    stop_grace_period: 15s
    healthcheck:
      test:
        - CMD
        - python3
        - -c
        - >-
          import ssl, urllib.request as r;
          r.urlopen('https://127.0.0.1:8080/healthz', context=ssl._create_unverified_context())
      interval: 10s
      timeout: 5s

  worker:
    <<: *common
    # This example prints each message. Use your own image, function and queue.
    entrypoint: [raftnet]
    command: [work, "builtins:print", --queue, example, --processes, "2", --grace, 1m]
    environment:
      RAFTNET_URL: ${WORKER_URL:-}
    mem_limit: 512m
    stop_grace_period: 70s      # at least 5 s more than --grace

secrets:
  cluster:
    file: cluster.secret

volumes:
  node1:
  node2:
  node3:
  web:
