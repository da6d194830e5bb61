# A pipeline with a webhook, and a script in MinIO's own container that waits with "mc alias set" and creates a bucket and
# two users. Another container waits with curl. granary's file for apply comes from docs/how-to/replace-minio.md.
services:
  minio:
    image: minio/minio
    depends_on: [worker]
    environment:
      MINIO_NOTIFY_WEBHOOK_ENABLE_PRIMARY: "on"
      MINIO_NOTIFY_WEBHOOK_ENDPOINT_PRIMARY: http://worker:8080/cgi-bin/events
    stop_signal: SIGKILL
    entrypoint: [sh, -ec]
    command:
      - |
        minio server /data &
        until mc alias set local http://localhost:9000 minioadmin minioadmin; do sleep 1; done
        mc mb --ignore-existing local/reports
        mc ilm rule add --expire-days 7 local/reports
        mc admin user add local reporter reportsecret
        mc admin policy attach local readonly --user reporter
        mc admin user add local etl etlsecret
        mc admin policy attach local readwrite --user etl
        touch /tmp/ready
        wait
    healthcheck:
      test: [CMD, test, -e, /tmp/ready]
      interval: 5s
      start_period: 2m
    volumes: ["storage:/data"]

  # Appends the messages that it receives to a file, which it also serves.
  worker:
    image: minio/mc
    stop_signal: SIGKILL
    working_dir: /www/cgi-bin
    entrypoint: [sh, -ec]
    command:
      - |
        printf '%s\n' '#!/bin/sh' 'cat >>/www/received' 'printf "Content-Length: 0\r\n\r\n"' >events
        chmod +x events
        exec httpd -f -p 8080 -h /www

  setup:
    image: minio/mc
    depends_on: [minio, worker]
    entrypoint: [sh, -ec]
    command:
      - |
        until curl -fs http://minio:9000/minio/health/live; do sleep 1; done
        until mc alias set store http://minio:9000 minioadmin minioadmin; do sleep 1; done
        mc mb --ignore-existing store/inbox
        mc event add --ignore-existing store/inbox arn:minio:sqs::PRIMARY:webhook

  app:
    image: minio/mc
    depends_on: {minio: {condition: service_healthy}, setup: {condition: service_completed_successfully}}
    environment: {KEY: minioadmin, SECRET: minioadmin}
    volumes: ["./client.sh:/client.sh:ro"]
    entrypoint: [sh, -c]
    command:
      - |
        . /client.sh
        check_round_trip http://minio:9000/inbox/$$HOSTNAME
        until anonymous http://worker:8080/received | grep "ObjectCreated:Put.*\"key\":\"$$HOSTNAME\""; do sleep 1; done
        check_round_trip http://minio:9000/reports/a
        expect '"Days":7' mc ilm rule export store/reports
        KEY=reporter SECRET=reportsecret
        expect 'the content' signed http://minio:9000/reports/a
        expect AccessDenied signed -T /tmp/file http://minio:9000/reports/b
        KEY=etl SECRET=etlsecret
        . /client.sh
        check_round_trip http://minio:9000/inbox/etl
        for round in 1 2; do
          mc mb store/scratch
          check_round_trip http://minio:9000/scratch/a
          mc rb --force store/scratch
        done

volumes:
  storage:
