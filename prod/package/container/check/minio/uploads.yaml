# A web application with buckets made by mkdir, "mc ready" as the health check, the region "auto" and browser uploads.
services:
  minio: # both entries come from docs/how-to/replace-minio.md

  app:
    image: minio/mc
    depends_on: {minio: {condition: service_healthy}}
    environment: {KEY: minio, SECRET: miniosecret, REGION: auto}
    volumes: ["./client.sh:/client.sh:ro"]
    entrypoint: [sh, -c]
    command:
      - |
        . /client.sh
        check_round_trip http://minio:9000/avatars/a
        check_browser_upload uploads/a
        expect AccessDenied anonymous http://minio:9000/uploads/a

volumes:
  storage:
