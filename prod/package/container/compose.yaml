# A single node with S3, the console, an access key and a bucket; see docs/how-to/containers.md.
#   GRANARY_INIT_SECRET=SECRET docker compose up --wait     # choose a secret of at least 16 characters
#   docker compose exec granary granary console             # prints a sign-in link
services:
  granary:
    image: granary:0.8.0
    hostname: granary
    environment:
      # These create the store. Later starts apply only a changed secret, which replaces the key's. Remove GRANARY_INIT
      # after the first start, so that a volume that has failed to mount does not become a new, empty store.
      GRANARY_INIT: single-node
      GRANARY_INIT_KEY_ID: ${GRANARY_INIT_KEY_ID:-app}
      GRANARY_INIT_SECRET: ${GRANARY_INIT_SECRET:-}
      GRANARY_INIT_BUCKET: ${GRANARY_INIT_BUCKET:-files}

      # Plain HTTP is safe only because the ports are published on loopback. For other machines, see the guide.
      GRANARY_S3_LISTEN: 0.0.0.0:3900
      GRANARY_S3_ALLOW_HTTP: "true"
      GRANARY_ADMIN_LISTEN: 0.0.0.0:3903
      GRANARY_ADMIN_ALLOW_HTTP: "true"

      # The published addresses, for links and clients. Change them together with the ports.
      GRANARY_ADMIN_S3_URL: http://127.0.0.1:3900
      GRANARY_ADMIN_CONSOLE_URL: http://127.0.0.1:3903
    ports: ["127.0.0.1:3900:3900", "127.0.0.1:3903:3903"]
    volumes: ["data:/data"]
    restart: unless-stopped
    stop_grace_period: 45s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes: {data: {}}
