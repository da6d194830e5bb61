#!/usr/bin/env bash
# Fills a temporary Garage, and records the responses of its admin API in admin.json, for the fake in garage_test.go.
# The file in the repository is from Garage 2.2.0. Usage: record.sh GARAGE_BINARY. Needs curl 7.75 or later, and jq.
set -euo pipefail
binary=$1 port=${PORT:-27640} dir=$(mktemp -d)
trap 'kill $server; wait; rm -rf "$dir"' EXIT
cat >"$dir/garage.toml" <<EOF
metadata_dir = "$dir/meta"
data_dir = "$dir/data"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:$port"
rpc_public_addr = "127.0.0.1:$port"
rpc_secret = "$(printf %064d 0)"
s3_api = { s3_region = "garage", api_bind_addr = "127.0.0.1:$((port + 1))" }
admin = { api_bind_addr = "127.0.0.1:$((port + 2))", admin_token = "token" }
k2v_api = { api_bind_addr = "127.0.0.1:$((port + 3))" }
EOF
garage() { "$binary" -c "$dir/garage.toml" "$@" 2>/dev/null; }
admin() {
	curl --silent --show-error --fail-with-body --header 'Authorization: Bearer token' \
		"http://127.0.0.1:$((port + 2))/v2/$1" ${2:+--data "$2"}
}
# A key's ID and secret consist of its number.
id() { printf GK%024d "$1"; }
secret() { printf %064d "$1"; }
# request SERVICE PORT KEY METHOD PATH [BODY]
request() {
	curl --silent --show-error --fail --aws-sigv4 "aws:amz:garage:$1" --user "$(id "$3"):$(secret "$3")" \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --request "$4" "http://127.0.0.1:$2/$5" ${6:+--data "$6"}
}

fill() {
	garage layout assign -z a -c 1G "$(garage node id -q | cut -c -16)"
	garage layout apply --version 1
	n=0
	for name in app cloud wiki reader expired unused; do
		n=$((n + 1))
		garage key import --yes -n $name "$(id $n)" "$(secret $n)"
	done

	# Buckets that applications create have only local names. Two collide, and one hides a global name.
	garage key allow --create-bucket cloud
	garage key allow --create-bucket wiki
	for bucket in files data; do request s3 $((port + 1)) 2 PUT $bucket; done
	for bucket in data photos; do request s3 $((port + 1)) 3 PUT $bucket; done

	for bucket in photos notes blog orphan; do garage bucket create $bucket; done
	garage bucket alias photos pictures
	garage bucket set-quotas photos --max-size 1000000 --max-objects 100
	garage bucket allow photos --read --write --owner --key app
	garage bucket allow photos --read --key reader
	garage bucket allow photos --read --write --owner --key expired
	garage bucket allow notes --owner --key app
	garage bucket allow notes --read --key reader
	garage bucket alias --local reader orphan notes # hides a name, although the key has no permissions on its bucket
	garage bucket alias blog blog.example.org
	garage bucket website --allow --error-document 404.html blog
	garage bucket allow blog --read --write --key app
	admin "UpdateKey?id=$(id 5)" '{"expiration": "2001-01-01T00:00:00Z"}'
}

record() { admin "$1" | jq --arg call "${2:-$1}" '{($call): .}'; }

"$binary" -c "$dir/garage.toml" server >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 100); do garage status >/dev/null && break; sleep 0.2; done
fill >/dev/null
{
	record 'GetNodeStatistics?node=*' 'GetNodeStatistics without items'
	request k2v $((port + 3)) 1 POST photos '[{"pk": "p", "sk": "s", "v": "dg=="}]'
	for call in 'GetNodeStatistics?node=*' ListKeys ListBuckets; do record "$call"; done
	for key in $(admin ListKeys | jq -r '.[].id'); do record "GetKeyInfo?showSecretKey=true&id=$key"; done
	for bucket in $(admin ListBuckets | jq -r '.[].id'); do record "GetBucketInfo?id=$bucket"; done
} | jq --slurp --compact-output add | sed 's/,"\(Get\|List\)/,\n"\1/g' >"$(dirname "$0")/admin.json"
