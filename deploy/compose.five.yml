# Five nodes instead of three: survives two failures.
#
#   docker-compose -p parley-five -f docker-compose.yml -f deploy/compose.five.yml up -d --build
#
# The project name keeps its volumes apart from those of a three-node cluster: a
# cluster is created with its members, and this file does not turn one of three into
# one of five. Clients reach the nodes on 127.0.0.1:3000–3004.

x-members: &members
  PARLEY_MEMBERS: n1=n1.peers:7000,n2=n2.peers:7000,n3=n3.peers:7000,n4=n4.peers:7000,n5=n5.peers:7000

x-node: &node
  image: parley:local
  build:
    context: . # relative to the first file, docker-compose.yml
    args:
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
  <<: *members
  PARLEY_JOIN_SECRET: not-secret-for-the-demo-only # as in docker-compose.yml
  PARLEY_DATA: /data
  PARLEY_ADMIN_SOCKET: /data/admin.sock
  PARLEY_CLIENT_LISTEN: 0.0.0.0:3000
  PARLEY_CLIENT_PLAINTEXT: "true"
  PARLEY_OPEN: "true"
  PARLEY_PEER_LISTEN: 0.0.0.0:7000
  PARLEY_OPS_LISTEN: 127.0.0.1:8080
  GOMEMLIMIT: 900MiB

services:
  n1: { environment: *members }
  n2: { environment: *members }
  n3: { environment: *members }

  n4:
    <<: *node
    environment:
      <<: *environment
      PARLEY_NAME: n4
      PARLEY_CLIENT_ADVERTISE: 127.0.0.1:3003
    ports: ["127.0.0.1:3003:3000"]
    volumes: ["n4:/data"]
    networks:
      clients:
      peers: { aliases: ["n4.peers"] }

  n5:
    <<: *node
    environment:
      <<: *environment
      PARLEY_NAME: n5
      PARLEY_CLIENT_ADVERTISE: 127.0.0.1:3004
    ports: ["127.0.0.1:3004:3000"]
    volumes: ["n5:/data"]
    networks:
      clients:
      peers: { aliases: ["n5.peers"] }

volumes:
  n4:
  n5:
