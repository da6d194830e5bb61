#!/usr/bin/env bash
# The listings of SeaweedFS differ from those of S3 in three ways that break programs which merge or mirror them:
# 1. ListObjectsV2 is not in byte order: "photos/a.jpg" comes before "photos.zip".
# 2. An object that was written before versioning was enabled, and overwritten afterwards, has two versions with
#    IsLatest in ListObjectVersions. Once versioning is suspended, ListObjectsV2 lists it twice.
# 3. A GET of a bucket sub-resource that it lacks, such as ?website, returns 200 with a listing of the bucket.
#
# Seen with SeaweedFS 4.18: photos/a.jpg photos.zip; k k; true true; ListBucketResult
# Exits 0 while that is so. Needs micromamba, and curl 7.75 or later.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge seaweedfs=4.18
port=${PORT:-27600}
s3() {
	curl --silent --fail --max-time 20 --aws-sigv4 aws:amz:us-east-1:s3 --user admin:password \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --header 'Content-Type: text/plain' \
		--request "$1" "http://127.0.0.1:$port/$2" ${3:+--data-binary "$3"}
}
mkdir "$dir/data"
AWS_ACCESS_KEY_ID=admin AWS_SECRET_ACCESS_KEY=password "$dir/env/bin/weed" server -dir "$dir/data" -ip 127.0.0.1 \
	-ip.bind 127.0.0.1 -s3 -s3.port "$port" -s3.port.grpc $((port + 1)) -s3.port.iceberg 0 \
	-master.port $((port + 2)) -master.port.grpc $((port + 3)) -volume.port $((port + 4)) \
	-volume.port.grpc $((port + 5)) -filer.port $((port + 6)) -filer.port.grpc $((port + 7)) -volume.max 50 \
	-master.volumeSizeLimitMB 64 -master.telemetry=false >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 120); do s3 PUT plain && break; sleep 1; done
for _ in $(seq 60); do s3 PUT plain/photos.zip x && break; sleep 1; done
s3 PUT plain/photos/a.jpg x
s3 PUT versioned
s3 PUT versioned/k before
s3 PUT 'versioned?versioning=' '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>'
s3 PUT versioned/k after
s3 PUT 'versioned?versioning=' '<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>'
values() { s3 GET "$2" | grep -oP "(?<=<$1>)[^<]*" | paste -sd ' '; }
seen="$(values Key 'plain?list-type=2'); $(values Key 'versioned?list-type=2')"
seen+="; $(values IsLatest 'versioned?versions='); $(s3 GET 'plain?website=' | grep -oP '(?<=^<)\w+')"
echo "$seen"
[ "$seen" = 'photos/a.jpg photos.zip; k k; true true; ListBucketResult' ]
