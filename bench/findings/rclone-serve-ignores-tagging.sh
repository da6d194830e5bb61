#!/usr/bin/env bash
# A store without object tags would be expected to refuse the tagging operations. "rclone serve s3" ignores the
# parameter ?tagging instead, and applies each request to the object: GetObjectTagging returns the content,
# PutObjectTagging replaces the content with the tags, and DeleteObjectTagging deletes the object. All three succeed.
#
# Seen with rclone 1.73.3, as the response to GetObjectTagging, the file after PutObjectTagging, and the number of files
# after DeleteObjectTagging: content <Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging> 0
# Exits 0 while that is so. Needs micromamba, and curl 7.75 or later.
set -euo pipefail
dir=$(mktemp -d); trap 'kill ${server:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge rclone=1.73.3
port=${PORT:-28640}
s3() {
	curl --silent --fail --max-time 20 --aws-sigv4 aws:amz:us-east-1:s3 --user example:password \
		--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --header 'Content-Type: text/plain' \
		--request "$1" "http://127.0.0.1:$port/$2" ${3:+--data-binary "$3"}
}
mkdir -p "$dir/data/bucket"
env -i HOME="$dir" "$dir/env/bin/rclone" serve s3 "$dir/data" --addr "127.0.0.1:$port" --auth-key example,password \
	>"$dir/log" 2>&1 &
server=$!
for _ in $(seq 60); do s3 PUT bucket/key content && break; sleep 1; done
tags='<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>'
seen=$(s3 GET 'bucket/key?tagging=')
s3 PUT 'bucket/key?tagging=' "$tags"
seen+=" $(cat "$dir/data/bucket/key")"
s3 DELETE 'bucket/key?tagging='
seen+=" $(find "$dir/data" -type f | wc -l)"
echo "$seen"
[ "$seen" = "content $tags 0" ]
