#!/usr/bin/env bash
# Garage answers GetBucketCors and GetBucketLifecycleConfiguration for a bucket without such rules with status 404 and an
# empty body. Expected were S3's error codes NoSuchCORSConfiguration and NoSuchLifecycleConfiguration. So a client that
# recognizes a missing setting by its error code fails, and cannot tell the response from that of a proxy without a route.
#
# Seen with Garage 2.2.0: bucket: 200; cors: 404, 0 bytes; lifecycle: 404, 0 bytes
# Exits 0 while that is so. Needs micromamba, and curl 7.75 or later.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge garage=2.2.0
port=${PORT:-27650} id=GK$(printf %024d 1) secret=$(printf %064d 1)
cat >"$dir/garage.toml" <<EOF
metadata_dir = "$dir/meta"
data_dir = "$dir/data"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:$port"
rpc_public_addr = "127.0.0.1:$port"
rpc_secret = "$secret"
s3_api = { s3_region = "garage", api_bind_addr = "127.0.0.1:$((port + 1))" }
EOF
garage() { "$dir/env/bin/garage" -c "$dir/garage.toml" "$@" 2>/dev/null; }
get() {
	curl --silent --output /dev/null --write-out '%{http_code}, %{size_download} bytes' \
		--aws-sigv4 aws:amz:garage:s3 --user "$id:$secret" \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "http://127.0.0.1:$((port + 1))/$1"
}
"$dir/env/bin/garage" -c "$dir/garage.toml" server >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 120); do garage status >/dev/null && break; sleep 0.5; done
{
	garage layout assign -z a -c 1G "$(garage node id -q | cut -c -16)"
	garage layout apply --version 1
	garage key import --yes -n app "$id" "$secret"
	garage bucket create notes
	garage bucket allow notes --read --write --owner --key app
} >/dev/null
seen="bucket: $(get notes | cut -d, -f1); cors: $(get 'notes?cors='); lifecycle: $(get 'notes?lifecycle=')"
echo "$seen"
[ "$seen" = 'bucket: 200; cors: 404, 0 bytes; lifecycle: 404, 0 bytes' ]
