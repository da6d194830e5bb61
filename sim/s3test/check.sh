#!/usr/bin/env bash
# Runs the checks of package s3test that need downloads or too much time for CI. "make check-s3test" runs all of them.
#   check.sh [minio-go] [aws] [benchmark] [restic] [delta] [race]
#
#   minio-go, aws  follow the tutorial with that SDK, in a module outside granary
#   benchmark      compares the CPU time of a start with that of MinIO; needs Linux, and minio in PATH or MINIO_BIN
#   restic, delta  run these programs under the command's faults, with each of SEEDS; need restic, and python3 with venv
#   race           runs the tests under the race detector; needs a C compiler
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
data=$root/sim/s3test/testdata
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
	echo "check-s3test: $1" >&2
	exit 1
}

# check_tutorial STORE follows the tutorial with the given store.go.
check_tutorial() {
	cd "$(mktemp -d "$work/ledger.XXXX")"
	go mod init ledger
	go mod edit -require granary@v0.0.0 -replace granary="$root"
	go mod edit -require github.com/aws/aws-sdk-go-v2/service/s3@v1.119.2
	cp "$data"/ledger/*.go .
	cp "$1" store.go
	go mod tidy
	go test -vet=off -c -o ledger.test

	! ./ledger.test >failure || fail "50 seeds have not found the bug"
	cat failure
	grep -q 'is booked twice' failure || fail "the test has failed for another reason"
	grep -qF '[rent rent]' failure || fail "the scripted fault has not found the bug"

	local command pattern
	pattern=$(sed -n "s/.*go test -run '\(.TestLedger.*\)'.*/\1/p" failure)
	[ -n "$pattern" ] || fail "the failure has no command that repeats it"
	sed -n '/is booked twice/,/to repeat/p' failure >history

	command=$(sed -n 's/.*to repeat this seed, run: //p' history)
	! GOFLAGS="$(go env GOFLAGS) -vet=off" sh -c "$command" >repeated || fail "this has passed: $command"
	sed -n '/is booked twice/,/to repeat/p' repeated | diff history - || fail "this has another history: $command"
	echo "the printed command has repeated the history: $command"

	# The other repetitions use the binary, so that it is not linked each time.
	for i in $(seq 20); do
		! GOMAXPROCS=$((1 << i % 4)) ./ledger.test -test.run "$pattern" >repeated || fail "process $i has passed"
		sed -n '/is booked twice/,/to repeat/p' repeated | diff history - || fail "process $i has another history"
	done
	echo "20 processes have repeated the history of $pattern"

	cp "$data/fixed/ledger.go" .
	sed 's/options, 50,/options, 500,/' "$data/ledger/ledger_test.go" >ledger_test.go
	go test -vet=off -v >fixed || fail "the fixed program fails: $(grep -v 'RUN\|PASS' fixed)"
	[ "$(grep -c 'PASS: TestLedger/seed=' fixed)" = 500 ] || fail "the test has not run 500 seeds"
	echo "the fixed program has passed 500 seeds: $(tail -n 1 fixed)"
}

# run_benchmarks uses a private network, because MinIO refuses loopback addresses when it finds itself in a container.
run_benchmarks() {
	go test -vet=off -c -o "$work/s3test.test" ./sim/s3test
	MINIO_BIN=${MINIO_BIN:-minio} MINIO_IP=192.0.2.1 unshare --map-root-user --net sh -ec '
		ip link set lo up
		ip address add "$MINIO_IP" dev lo
		"$0" -test.run "^$" -test.bench . -test.benchtime 5x' "$work/s3test.test"
}

run_under_faults() {
	GOBIN=$work go install ./sim/cmd/s3test
	for seed in ${SEEDS:-1 2 3}; do
		"$work/s3test" -seed "$seed" -history "$work/history" -- "$@"
		grep -oE 'crashes|partition separates|for each sync|is full|response lost|download broken|throttled' "$work/history" |
			sort | uniq -c
	done
}

[ $# -gt 0 ] || set -- minio-go aws benchmark restic delta race
for check; do
	echo "== $check"
	cd "$root"
	case $check in
	minio-go) check_tutorial "$data/ledger/store.go" ;;
	aws) check_tutorial "$data/aws/store.go" ;;
	benchmark) run_benchmarks ;;
	restic)
		restic version
		run_under_faults "$data/programs/restic.sh"
		;;
	delta)
		python3 -m venv "$work/venv"
		"$work/venv/bin/pip" install --quiet --no-compile deltalake==1.7.0 pyarrow==26.0.1
		run_under_faults "$work/venv/bin/python" "$data/programs/delta.py"
		;;
	race) go test -vet=off -race -run . ./sim/s3test ./sim/cmd/s3test ;;
	*) fail "there is no check named $check" ;;
	esac
done
