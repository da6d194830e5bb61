  minio:
    image: granary:local
    environment:
      GRANARY_INIT: single-node
      GRANARY_INIT_KEY_ID: logs
      GRANARY_INIT_SECRET: twelve-chars
      GRANARY_INIT_BUCKET: chunks,rules,archive
      GRANARY_S3_LISTEN: 0.0.0.0:9000
      GRANARY_S3_ALLOW_HTTP: "true"
    user: "0:0"
    volumes: ["./data:/data"]
