#!/usr/bin/env bash
# The versioning of versitygw differs from that of S3 in three ways that break programs which copy histories:
# 1. An object from before versioning is listed as the version "null", but HeadObject for that version returns 404.
# 2. If a page of ListObjectVersions ends with an overwritten null version, the next page omits the following keys,
#    although ListObjectsV2 has them.
# 3. ListObjectVersions puts all delete markers before all versions, instead of ordering each key's entries by age.
#
# Seen with versitygw 1.8.0 and its POSIX backend: null 404; a null; a; a b; DeleteMarker Version Version
# Exits 0 while that is so. Needs Go, curl 7.75 or later, and extended attributes in the temporary directory.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
GOBIN=$dir go install github.com/versity/versitygw/cmd/versitygw@v1.8.0
address=127.0.0.1:${PORT:-27650}
s3() {
	curl --silent --fail --max-time 20 --aws-sigv4 aws:amz:us-east-1:s3 --user admin:password \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --header 'Content-Type: text/plain' \
		--request "$1" "http://$address/demo$2" "${@:3}"
}
values() { s3 GET "$2" | grep -oP "<($1)>\K[^<]*" | paste -sd ' '; }
mkdir "$dir/files" "$dir/versions"
ROOT_ACCESS_KEY=admin ROOT_SECRET_KEY=password "$dir/versitygw" --port "$address" posix \
	--versioning-dir "$dir/versions" "$dir/files" >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 60); do s3 PUT '' && break; sleep 1; done

s3 PUT /a --data before
s3 PUT '?versioning=' --data '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>'
status=$(s3 HEAD '/a?versionId=null' --head --output /dev/null --write-out '%{http_code}' || true)
seen="$(values VersionId '?versions=') $status"

s3 PUT /a --data after
s3 PUT /b --data new
seen+="; $(values 'NextKeyMarker|NextVersionIdMarker' '?max-keys=2&versions=')"
seen+="; $(values Key '?key-marker=a&version-id-marker=null&versions='); $(values Key '?list-type=2')"

s3 DELETE /b
s3 PUT /b --data again
seen+="; $(s3 GET '?prefix=b&versions=' | grep -oP '<\K(Version|DeleteMarker)(?=>)' | paste -sd ' ')"
echo "$seen"
[ "$seen" = 'null 404; a null; a; a b; DeleteMarker Version Version' ]
