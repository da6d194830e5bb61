#!/usr/bin/env bash
# Garage can lose an object if the client of a later PUT to the same key times out. The first PUT was acknowledged and
# nothing was deleted, yet GET answers 404. Expected was the old or the new content, since the default consistency mode
# guarantees read-after-write consistency. This uses three nodes on loopback, with fsync.
#
# Seen with Garage 2.2.0: 6 of 200 acknowledged objects are missing
# Exits 0 while that is so. It is a race, so the count varies. Needs micromamba, and curl 7.75 or later.
set -euo pipefail
dir=$(mktemp -d); trap 'kill $(jobs -p) 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge garage=2.2.0
port=${PORT:-27660} id=GK$(printf %024d 1) secret=$(printf %064d 1)
garage() { "$dir/env/bin/garage" -c "$dir/$1.toml" "${@:2}" 2>/dev/null; }
request() {
	curl --silent --output /dev/null --aws-sigv4 aws:amz:garage:s3 --user "$id:$secret" \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "http://127.0.0.1:$((port + 1))/notes/$1"
}
for node in 0 1 2; do
	cat >"$dir/$node.toml" <<EOF
metadata_dir = "$dir/meta$node"
data_dir = "$dir/data$node"
metadata_fsync = true
data_fsync = true
replication_factor = 3
rpc_bind_addr = "127.0.0.1:$((port + 2 * node))"
rpc_public_addr = "127.0.0.1:$((port + 2 * node))"
rpc_secret = "$secret"
s3_api = { s3_region = "garage", api_bind_addr = "127.0.0.1:$((port + 2 * node + 1))" }
EOF
	"$dir/env/bin/garage" -c "$dir/$node.toml" server >"$dir/log$node" 2>&1 &
	for _ in $(seq 120); do garage $node status && break; sleep 0.5; done
	address=$(garage $node node id -q)
	for other in $(seq 0 $((node - 1))); do garage "$other" node connect "$address"; done
	for _ in $(seq 120); do garage 0 layout assign -z "zone$node" -c 1G "${address::16}" && break; sleep 0.5; done
done >/dev/null
{
	garage 0 layout apply --version 1
	garage 0 key import --yes -n app "$id" "$secret"
	garage 0 bucket create notes
	garage 0 bucket allow notes --read --write --owner --key app
} >/dev/null
head -c 40000 /dev/urandom >"$dir/body"
for batch in $(seq 10); do
	for i in $(seq 100); do
		took=$(request "$batch-$i" --fail -X PUT --data-binary "@$dir/body" --write-out '%{time_total}')
		request "$batch-$i" -X PUT --data-binary "@$dir/body" --max-time "$(awk "BEGIN { print 0.001 + $took * $i / 100 }")" || true
	done
	sleep 5
	missing=$(for i in $(seq 100); do request "$batch-$i" --write-out '%{http_code}\n'; done | grep -c 404 || true)
	[ "$missing" = 0 ] || break
done
echo "$missing of $((batch * 100)) acknowledged objects are missing"
[ "$missing" -gt 0 ]
