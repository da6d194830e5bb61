#!/usr/bin/env bash
# MinIO accepts and serves the keys "docs/a" and "docs/b/c" beside an object named "docs", but omits them from the
# listing of the bucket, and from the listing of the prefix "docs/". The longer prefix "docs/b/" does show its key.
# Expected was either a refused PUT or a complete listing. So a backup or migration that lists the bucket silently
# leaves objects behind.
#
# Seen with MinIO 2025-01-20: all: docs; docs/: (nothing); docs/b/: docs/b/c; GET docs/a: docs/a
# Exits 0 while that is so. Needs micromamba, and curl 7.75 or later.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge minio-server=2025.01.20.14.49.07
port=${PORT:-27600}
s3() {
	curl --silent --fail --max-time 20 --aws-sigv4 aws:amz:us-east-1:s3 --user admin:password \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --header 'Content-Type: text/plain' \
		--request "$1" "http://127.0.0.1:$port/$2" ${3:+--data-binary "$3"}
}
MINIO_ROOT_USER=admin MINIO_ROOT_PASSWORD=password MINIO_BROWSER=off MINIO_UPDATE=off \
	"$dir/env/bin/minio" server --quiet --address "127.0.0.1:$port" "$dir/data" >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 120); do s3 PUT bucket && break; sleep 1; done
for key in docs docs/a docs/b/c; do s3 PUT "bucket/$key" "$key"; done
list() { s3 GET "bucket?list-type=2&prefix=$1" | grep -oP '(?<=<Key>)[^<]*' | paste -sd ' ' | grep . || echo '(nothing)'; }
seen="all: $(list ''); docs/: $(list docs%2F); docs/b/: $(list docs%2Fb%2F); GET docs/a: $(s3 GET bucket/docs/a)"
echo "$seen"
[ "$seen" = 'all: docs; docs/: (nothing); docs/b/: docs/b/c; GET docs/a: docs/a' ]
