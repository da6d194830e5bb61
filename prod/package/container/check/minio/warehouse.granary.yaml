  minio:
    image: granary:local
    environment:
      GRANARY_INIT: single-node
      GRANARY_INIT_KEY_ID: admin
      GRANARY_INIT_SECRET: password
      GRANARY_INIT_ENABLE_OBJECT_LOCK: "true"
      GRANARY_S3_LISTEN: 0.0.0.0:9000
      GRANARY_S3_ALLOW_HTTP: "true"
      GRANARY_S3_DOMAINS: minio
    networks: {default: {aliases: [tables.minio]}}
    volumes: ["storage:/data"]
