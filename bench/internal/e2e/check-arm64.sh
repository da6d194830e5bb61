#!/usr/bin/env bash
# Runs an emulated arm64 build in a mixed cluster, on old data and in the simulator. Emulation does not test memory
# ordering or large kernel pages. Needs amd64 and qemu-user 10, which Debian 12 has in its backports. 4 CPU minutes, and
# the builds.
set -euo pipefail
cd "$(dirname "$0")/../../.."

# The processor of a Raspberry Pi 5. QEMU 7 fails; see bench/findings/qemu-user-large-shared-map.sh.
read -ra qemu <<<"${QEMU:-qemu-aarch64 -cpu cortex-a76}"

go build -o bin/ ./sim/cmd/sim
GOARCH=arm64 go build -o bin/arm64/ ./prod/cmd/granary ./sim/cmd/sim
printf '#!/bin/sh\nexec %s "%s" "$@"\n' "${qemu[*]}" "$PWD/bin/arm64/granary" >bin/arm64/granary.sh
chmod +x bin/arm64/granary.sh
make e2e ONLY=architectures FLAGS="-foreign '$PWD/bin/arm64/granary.sh'"

emulated_test=(env GOARCH=arm64 go test -vet=off -timeout 40m -exec "${qemu[*]}")
"${emulated_test[@]}" -run TestFixtures ./prod/compat
"${emulated_test[@]}" ./core/layout ./core/layout/plan ./core/lib/erasure ./core/s3/auth

for plan in -swarm -focus=erasure -focus=model -mail; do
	hash=$(bin/sim "$plan" -seed 1 | grep '^trace-hash')
	"${qemu[@]}" bin/arm64/sim "$plan" -seed 1 | grep -x "$hash"
done

# A fused multiply-add rounds differently than amd64, but too rarely for a few seeds. Layout plans are only advice.
go tool objdump -s "^$(go list -m)/" bin/arm64/sim | awk '/^TEXT/ { name = $2 } END { exit found || !NR }
	$4 ~ /^FN?M(ADD|SUB)[SD]$/ && name !~ /layout.plan[.]/ { print "fused multiply-add in", name; found = 1 }'
