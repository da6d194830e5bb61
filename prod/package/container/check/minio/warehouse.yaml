# A data warehouse with a secret of eight characters, buckets as host names, a volume below /data, and no health check.
# A script waits with "mc ready", and creates public, versioned and locked buckets.
services:
  minio:
    image: minio/minio
    command: server /data/minio
    environment:
      MINIO_ROOT_USER: admin
      MINIO_ROOT_PASSWORD: password
      MINIO_DOMAIN: minio
    networks: {default: {aliases: [tables.minio]}}
    volumes: ["storage:/data/minio"]

  setup:
    image: minio/mc
    depends_on: [minio]
    environment: {MC_HOST_store: "http://admin:password@minio:9000"}
    entrypoint: [sh, -ec]
    command:
      - |
        mc ready store
        mc mb --ignore-existing store/tables store/scratch
        mc anonymous set download store/tables
        mc version enable store/tables
        mc anonymous set public store/scratch
        mc ilm rule add --expire-days 3 store/scratch
        mc mb --ignore-existing --with-lock store/ledger
        mc retention set --default governance 1d store/ledger

  app:
    image: minio/mc
    depends_on: {setup: {condition: service_completed_successfully}}
    environment: {KEY: admin, SECRET: password}
    volumes: ["./client.sh:/client.sh:ro"]
    entrypoint: [sh, -c]
    command:
      - |
        . /client.sh
        check_round_trip http://tables.minio:9000/a
        check_round_trip http://minio:9000/tables/a
        expect 'v2 PUT a' mc ls --versions store/tables
        expect 'the content' anonymous http://tables.minio:9000/a
        expect AccessDenied anonymous -T /tmp/file http://tables.minio:9000/b
        expect '200 OK' anonymous -T /tmp/file http://minio:9000/scratch/b
        expect '"Days":3' mc ilm rule export store/scratch
        mc rb --force store/scratch
        mc cp /tmp/file store/ledger/a >/dev/null
        expect 'x-amz-object-lock-mode: GOVERNANCE' signed http://minio:9000/ledger/a

volumes:
  storage:
