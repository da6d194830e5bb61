# A three-node test cluster on one machine. Build the granary image first; see the Dockerfile.
#   docker compose up -d
#   docker compose exec paris granary init --replicas 3     # prints two tokens
#   docker compose exec lyon granary join TOKEN1
#   docker compose exec lille granary join TOKEN2
x-node: &node
  image: granary:0.1.0
  restart: on-failure
  stop_grace_period: 45s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
x-s3: &s3
  GRANARY_S3_LISTEN: 0.0.0.0:3900
  GRANARY_S3_ALLOW_HTTP: "true" # local use only: the ports below are published on loopback

services:
  paris:
    <<: *node
    environment: {<<: *s3, GRANARY_NODE_NAME: paris, GRANARY_NODE_ZONE: paris, GRANARY_PEERS_ADVERTISE: "paris:3901"}
    ports: ["127.0.0.1:3900:3900"]
    volumes: ["paris:/data"]
  lyon:
    <<: *node
    environment: {<<: *s3, GRANARY_NODE_NAME: lyon, GRANARY_NODE_ZONE: lyon, GRANARY_PEERS_ADVERTISE: "lyon:3901"}
    ports: ["127.0.0.1:3910:3900"]
    volumes: ["lyon:/data"]
  lille:
    <<: *node
    environment: {<<: *s3, GRANARY_NODE_NAME: lille, GRANARY_NODE_ZONE: lille, GRANARY_PEERS_ADVERTISE: "lille:3901"}
    ports: ["127.0.0.1:3920:3900"]
    volumes: ["lille:/data"]

volumes: {paris: {}, lyon: {}, lille: {}}
