#!/usr/bin/env bash
# With directory_markers, "rclone rmdir remote:bucket/folder" would be expected to delete the object "folder/", which
# "rclone mkdir" creates. It exits with 0 and sends no DELETE request, because the folder is the root of the remote. The
# same operation on a path below the root sends one. The changelog of rclone 1.76.0 lists a fix.
#
# Seen with rclone 1.73.3, as the number of DELETE requests for the root and for a path below it: 0 1
# Exits 0 while that is so. Needs micromamba.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge rclone=1.73.3
port=${PORT:-28641}
rclone() { env -i HOME="$dir" "$dir/env/bin/rclone" "$@"; }
mkdir -p "$dir/data/bucket/folder"
env -i HOME="$dir" "$dir/env/bin/rclone" serve s3 "$dir/data" --addr "127.0.0.1:$port" >"$dir/log" 2>&1 &
server=$!
remote=":s3,provider=Other,directory_markers,endpoint='http://127.0.0.1:$port':bucket"
for _ in $(seq 60); do rclone lsf "$remote" --low-level-retries 1 >/dev/null 2>&1 && break; sleep 1; done
deletions() { rclone "$@" --dump headers 2>&1 | grep -c 'DELETE /bucket/folder/' || true; }
seen="$(deletions rmdir "$remote/folder") $(deletions rc --loopback operations/rmdir fs="$remote" remote=folder)"
echo "$seen"
[ "$seen" = "0 1" ]
