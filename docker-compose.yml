# A three-node Parley cluster on this machine.
#
#   deploy/base-image.sh                  # only where golang:1.26 cannot be pulled
#   docker-compose up -d --build          # or: docker compose up -d --build
#   parley chat --servers 127.0.0.1:3000,127.0.0.1:3001,127.0.0.1:3002
#   docker-compose exec n1 parley admin status
#
# Clients reach the nodes on 127.0.0.1:3000–3002, in plain text: the ports are
# published on the loopback interface only. The links between the nodes are
# mutual TLS. Each node makes its own key, and learns the others' with the join secret.

x-node: &node
  image: parley:local
  build:
    context: .
    args: # version, and module settings of this machine; empty means Go's defaults
      VERSION: ${VERSION:-}
      GOPROXY: ${GOPROXY:-}
      GOSUMDB: ${GOSUMDB:-}
      GONOSUMDB: ${GONOSUMDB:-}
      GONOPROXY: ${GONOPROXY:-}
      GOPRIVATE: ${GOPRIVATE:-}
      GOINSECURE: ${GOINSECURE:-}
  command: ["serve"]
  restart: unless-stopped
  stop_grace_period: 20s
  read_only: true
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 1g
  pids_limit: 512
  healthcheck:
    test: ["CMD", "/bin/parley", "health"]
    interval: 2s
    timeout: 3s
    retries: 5
    start_period: 20s

x-environment: &environment
  PARLEY_DATA: /data
  PARLEY_ADMIN_SOCKET: /data/admin.sock # so that 'parley admin' needs no flags in a container
  PARLEY_CLIENT_LISTEN: 0.0.0.0:3000
  PARLEY_CLIENT_PLAINTEXT: "true"
  PARLEY_OPEN: "true" # no logins and no invitations: only for a demo on loopback
  PARLEY_PEER_LISTEN: 0.0.0.0:7000
  PARLEY_OPS_LISTEN: 127.0.0.1:8080
  PARLEY_MEMBERS: n1=n1.peers:7000,n2=n2.peers:7000,n3=n3.peers:7000
  # For this demo only. Whoever knows the secret and reaches port 7000 can join as a node, so
  # a real cluster needs a random one, such as the output of 'openssl rand -hex 16'.
  PARLEY_JOIN_SECRET: not-secret-for-the-demo-only
  GOMEMLIMIT: 900MiB # below mem_limit: so the garbage collector runs before the OOM killer

services:
  n1:
    <<: *node
    environment:
      <<: *environment
      PARLEY_NAME: n1
      PARLEY_CLIENT_ADVERTISE: 127.0.0.1:3000
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["n1:/data"]
    networks:
      clients:
      peers: { aliases: ["n1.peers"] }

  n2:
    <<: *node
    environment:
      <<: *environment
      PARLEY_NAME: n2
      PARLEY_CLIENT_ADVERTISE: 127.0.0.1:3001
    ports: ["127.0.0.1:3001:3000"]
    volumes: ["n2:/data"]
    networks:
      clients:
      peers: { aliases: ["n2.peers"] }

  n3:
    <<: *node
    environment:
      <<: *environment
      PARLEY_NAME: n3
      PARLEY_CLIENT_ADVERTISE: 127.0.0.1:3002
    ports: ["127.0.0.1:3002:3000"]
    volumes: ["n3:/data"]
    networks:
      clients:
      peers: { aliases: ["n3.peers"] }

# The names n1.peers … exist on the network "peers" only, which leads nowhere
# else: a node that is disconnected from it loses the other nodes, but not its clients.
networks:
  clients:
  peers:
    internal: true

volumes:
  n1:
  n2:
  n3:
