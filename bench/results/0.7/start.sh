#!/usr/bin/env bash
# Measures how long a development store with 300 objects takes to start after a clean stop.
#   start.sh BINARY...
# Each binary has a store of its own, and they take turns 40 times. The output has a line of CSV for each start, with the time
# until the store prints that it is ready. It needs s5cmd, and port 3900.
set -euo pipefail
binaries=("$@")
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
mkfifo "$work/output"

start() {
	"${binaries[$1]}" server --dev --data "$work/store-$1" >"$work/output" 2>"$work/log" &
	exec 3<"$work/output"
	while read -r line <&3; do
		[[ $line != 'granary is ready'* ]] || return 0
	done
	cat "$work/log" >&2
	exit 1
}

stop() {
	kill $!
	wait $!
}

mkdir "$work/objects"
head -c $((300 * 65536)) /dev/urandom | split -b 65536 - "$work/objects/"
for i in "${!binaries[@]}"; do
	start "$i"
	eval "$("${binaries[i]}" env --data "$work/store-$i")"
	s5cmd --log error --endpoint-url "$AWS_ENDPOINT_URL" cp "$work/objects/*" s3://demo/
	stop
done

echo binary,microseconds
for _ in $(seq 40); do
	for i in "${!binaries[@]}"; do
		began=${EPOCHREALTIME//[.,]/}
		start "$i"
		ended=${EPOCHREALTIME//[.,]/}
		echo "${binaries[i]##*/},$((ended - began))"
		stop
	done
done
