#!/usr/bin/env bash
# In a versioned bucket, MinIO acknowledges the deletion of a key whose current version is a delete marker, but adds no
# further marker. Amazon S3 documents that every such request adds one. So three deletions were expected to leave three
# markers, and a test that compares MinIO's histories with those of another store reports a difference that is MinIO's.
#
# Seen with MinIO 2025-01-20: statuses: 204 204 204; versions: 1; delete markers: 1
# Exits 0 while that is so. Needs micromamba, and curl 7.75 or later.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge minio-server=2025.01.20.14.49.07
port=${PORT:-27610}
s3() {
	curl --silent --fail --max-time 20 --aws-sigv4 aws:amz:us-east-1:s3 --user admin:password \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --header 'Content-Type: text/plain' \
		--request "$1" "http://127.0.0.1:$port/$2" "${@:3}"
}
MINIO_ROOT_USER=admin MINIO_ROOT_PASSWORD=password MINIO_BROWSER=off MINIO_UPDATE=off \
	"$dir/env/bin/minio" server --quiet --address "127.0.0.1:$port" "$dir/data" >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 120); do s3 PUT bucket && break; sleep 1; done
s3 PUT 'bucket?versioning=' --data-binary '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>'
s3 PUT bucket/key --data-binary content
statuses=$(for _ in 1 2 3; do s3 DELETE bucket/key --write-out ' %{http_code}'; done)
count() { s3 GET 'bucket?versions=' | grep -o "<$1>" | wc -l; }
seen="statuses:$statuses; versions: $(count Version); delete markers: $(count DeleteMarker)"
echo "$seen"
[ "$seen" = 'statuses: 204 204 204; versions: 1; delete markers: 1' ]
