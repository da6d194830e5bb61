# A log store with a bind mount, three buckets, curl as the health check, and clients that sign for arbitrary regions.
services:
  minio:
    image: minio/minio
    entrypoint: sh -c 'mkdir -p /data/chunks /data/rules /data/archive && exec minio server /data'
    environment:
      MINIO_ROOT_USER: logs
      MINIO_ROOT_PASSWORD: twelve-chars
    healthcheck:
      test: [CMD, curl, -f, "http://localhost:9000/minio/health/live"]
      interval: 5s
    volumes: ["./data:/data"]

  app:
    image: minio/mc
    depends_on: {minio: {condition: service_healthy}}
    environment: {KEY: logs, SECRET: twelve-chars}
    volumes: ["./client.sh:/client.sh:ro"]
    entrypoint: [sh, -c]
    command:
      - |
        . /client.sh
        REGION=dummy check_round_trip http://minio:9000/chunks/a
        REGION=eu-central-2 check_round_trip http://minio:9000/rules/a
        mc mirror --overwrite store/chunks store/archive >/dev/null
        expect 'the content' mc cat store/archive/a
        SECRET=wrong-secret expect SignatureDoesNotMatch signed http://minio:9000/chunks/a
