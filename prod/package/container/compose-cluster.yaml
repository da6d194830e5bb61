# A test cluster of three nodes on one machine; see docs/how-to/containers.md.
x-node: &node
  image: granary:0.8.0
  restart: unless-stopped
  stop_grace_period: 45s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
# Plain HTTP is safe only because the ports are published on loopback.
x-listeners: &listeners
  GRANARY_S3_LISTEN: 0.0.0.0:3900
  GRANARY_S3_ALLOW_HTTP: "true"
  GRANARY_ADMIN_LISTEN: 0.0.0.0:3903
  GRANARY_ADMIN_ALLOW_HTTP: "true"

services:
  paris:
    <<: *node
    environment:
      <<: *listeners
      GRANARY_NODE_NAME: paris
      GRANARY_NODE_ZONE: paris
      GRANARY_PEERS_ADVERTISE: paris:3901
      GRANARY_ADMIN_S3_URL: http://127.0.0.1:3900
      GRANARY_ADMIN_CONSOLE_URL: http://127.0.0.1:3903
    ports: ["127.0.0.1:3900:3900", "127.0.0.1:3903:3903"]
    volumes: ["paris:/data"]
  lyon:
    <<: *node
    environment:
      <<: *listeners
      GRANARY_NODE_NAME: lyon
      GRANARY_NODE_ZONE: lyon
      GRANARY_PEERS_ADVERTISE: lyon:3901
      GRANARY_ADMIN_S3_URL: http://127.0.0.1:3910
      GRANARY_ADMIN_CONSOLE_URL: http://127.0.0.1:3913
    ports: ["127.0.0.1:3910:3900", "127.0.0.1:3913:3903"]
    volumes: ["lyon:/data"]
  lille:
    <<: *node
    environment:
      <<: *listeners
      GRANARY_NODE_NAME: lille
      GRANARY_NODE_ZONE: lille
      GRANARY_PEERS_ADVERTISE: lille:3901
      GRANARY_ADMIN_S3_URL: http://127.0.0.1:3920
      GRANARY_ADMIN_CONSOLE_URL: http://127.0.0.1:3923
    ports: ["127.0.0.1:3920:3900", "127.0.0.1:3923:3903"]
    volumes: ["lille:/data"]

volumes: {paris: {}, lyon: {}, lille: {}}
