  minio:
    image: granary:local
    environment:
      GRANARY_INIT: single-node
      GRANARY_INIT_KEY_ID: minioadmin
      GRANARY_INIT_SECRET: minioadmin
      GRANARY_INIT_APPLY_FILE: /init.toml
      GRANARY_S3_LISTEN: 0.0.0.0:9000
      GRANARY_S3_ALLOW_HTTP: "true"
    volumes: ["storage:/data", "./granary-init.toml:/init.toml:ro", "./readwrite.json:/readwrite.json:ro"]
