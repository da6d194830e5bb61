#!/usr/bin/env bash
# Disabling a group in MinIO takes all access from its members, including that of the policies attached to the users
# themselves, and even if the group has no policy. Expected was that the members lose only the group's policies. So a
# migration that skips disabled groups lets people in whom MinIO kept out.
#
# Seen with MinIO 2025-01-20: enabled: allowed; disabled: denied; enabled again: allowed
# Exits 0 while that is so. Needs micromamba.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge \
	minio-server=2025.01.20.14.49.07 minio-client=2025.08.13.08.35.41
address=127.0.0.1:${PORT:-27610}
export MC_HOST_root=http://admin:password@$address MC_HOST_anna=http://anna:password@$address
mc() { "$dir/env/bin/mc" --config-dir "$dir/mc" "$@" >"$dir/out" 2>&1; }
MINIO_ROOT_USER=admin MINIO_ROOT_PASSWORD=password MINIO_BROWSER=off MINIO_UPDATE=off \
	"$dir/env/bin/minio" server --quiet --address "$address" "$dir/data" >"$dir/log" 2>&1 &
server=$!
for _ in $(seq 120); do mc mb root/bucket && break; sleep 1; done
mc admin user add root anna password
mc admin policy attach root readwrite --user anna
mc admin group add root club anna
list_after() {
	mc admin group "$1" root club
	if mc ls anna/bucket; then echo allowed; elif grep -q 'Access Denied' "$dir/out"; then echo denied; fi
}
seen="enabled: $(list_after enable); disabled: $(list_after disable); enabled again: $(list_after enable)"
echo "$seen"
[ "$seen" = 'enabled: allowed; disabled: denied; enabled again: allowed' ]
