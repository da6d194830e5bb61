#!/usr/bin/env bash
# Garage's GetBucketInfo omits a bucket's local alias if the key that has it has no permissions on the bucket, while
# ListBuckets reports it. The alias is still in force: it hides the global bucket of that name, so the key is denied a
# bucket on which it has all permissions. Expected was that the description of one bucket has at least the names that
# the list has. So a tool that derives from GetBucketInfo which name a key must use gets 403 without a visible reason.
#
# Seen with Garage 2.2.0: ListBuckets: notes; GetBucketInfo: (none); GET /notes: 200 before, 403 after
# Exits 0 while that is so. Needs micromamba, jq, and curl 7.75 or later.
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
admin = { api_bind_addr = "127.0.0.1:$((port + 2))", admin_token = "token" }
EOF
garage() { "$dir/env/bin/garage" -c "$dir/garage.toml" "$@" 2>/dev/null; }
admin() { curl --silent --fail --header 'Authorization: Bearer token' "http://127.0.0.1:$((port + 2))/v2/$1"; }
status() {
	curl --silent --output /dev/null --write-out '%{http_code}' --aws-sigv4 aws:amz:garage:s3 --user "$id:$secret" \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "http://127.0.0.1:$((port + 1))/notes"
}
"$dir/env/bin/garage" -c "$dir/garage.toml" server >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 120); do garage status >/dev/null && break; sleep 0.5; done
{
	garage layout assign -z a -c 1G "$(garage node id -q | cut -c -16)"
	garage layout apply --version 1
	garage key import --yes -n app "$id" "$secret"
	garage bucket create notes
	garage bucket create other
	garage bucket allow notes --read --write --owner --key app
} >/dev/null
before=$(status)
garage bucket alias --local app other notes >/dev/null
listed=$(admin ListBuckets | jq -r '[.[].localAliases[].alias] | first // "(none)"')
described=$(admin 'GetBucketInfo?globalAlias=other' | jq -r '[.keys[].bucketLocalAliases[]] | first // "(none)"')
seen="ListBuckets: $listed; GetBucketInfo: $described; GET /notes: $before before, $(status) after"
echo "$seen"
[ "$seen" = 'ListBuckets: notes; GetBucketInfo: (none); GET /notes: 200 before, 403 after' ]
