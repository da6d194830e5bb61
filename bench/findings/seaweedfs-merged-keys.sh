#!/usr/bin/env bash
# In S3, "x//y" and "x/y" are different keys, and so are "/a" and "a". SeaweedFS accepts all four without an error or
# a redirect, but removes leading and repeated slashes, so writing one key of a pair overwrites the other. A program
# that copies a bucket to it loses objects although every request succeeds.
#
# Seen with SeaweedFS 4.18, when reading "x/y" and "a" after writing "x//y" and "/a": second second
# Exits 0 while that is so. Needs micromamba, and curl 7.75 or later.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge seaweedfs=4.18
port=${PORT:-28600}
s3() {
	curl --silent --fail --max-time 20 --path-as-is --aws-sigv4 aws:amz:us-east-1:s3 --user admin:password \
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
for _ in $(seq 120); do s3 PUT bucket && break; sleep 1; done
for _ in $(seq 60); do s3 PUT bucket/x/y first && break; sleep 1; done
s3 PUT bucket/a first
s3 PUT bucket/x//y second
s3 PUT bucket//a second
seen="$(s3 GET bucket/x/y) $(s3 GET bucket/a)"
echo "$seen"
[ "$seen" = 'second second' ]
