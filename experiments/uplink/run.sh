#!/usr/bin/env bash
# Measures uploads over slow uplinks, with real processes, writes the reports to bin/studies/uplink, and checks the
# targets. Needs root and the AWS CLI, and takes 10 minutes for each system. BEFORE=FILE, GARAGE=FILE and MINIO=FILE add
# comparisons, ONLY selects parts, and the arguments are flags of the study command.
set -euo pipefail
cd "$(dirname "$0")/../.."

go build -o bin/ ./prod/cmd/granary ./netsim/cmd/wan ./experiments/cmd/study
study=(bin/study)
if chrt -r 5 true 2>/dev/null; then study=(chrt -r 5 bin/study); fi

results=$PWD/bin/studies/uplink
rm -rf "$results"
test_flags=(-results "$results")
for name in ${ONLY:-upload rates again repair idle aws}; do
	if [ "$name" = aws ]; then
		test_flags+=(-bin "$PWD/bin")
		continue
	fi
	systems=granary${GARAGE:+,garage}
	[ "$name" = repair ] || systems+=${MINIO:+,minio}
	"${study[@]}" -real -out "$results/$name" -systems "$systems" -granary bin/granary -wan bin/wan \
		-before "${BEFORE:-}" -garage "${GARAGE:-}" -minio "${MINIO:-}" "$@" "experiments/uplink/$name.toml"
done
go test -vet=off -count=1 -v ./experiments/uplink -run 'TestTargets|TestAWS' "${test_flags[@]}"
