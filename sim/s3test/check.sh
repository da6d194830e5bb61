#!/usr/bin/env bash
# Runs the checks of package s3test that need downloads or too much time for CI. Without arguments, it runs all of them.
#   check.sh [minio-go] [aws] [benchmark] [restic] [delta] [tensorstore] [s5cmd] [race]
#
#   minio-go, aws  follow the tutorial with that SDK, in a module outside granary
#   benchmark      compares the CPU time of a start with that of MinIO; needs Linux, and minio in PATH or MINIO_BIN
#   restic, delta  run these programs under the command's faults, with each of SEEDS; need restic, and python3 with venv
#   tensorstore    a sweep must find its double increment; needs python3 with venv
#   s5cmd          a sweep must find the truncated output of its command cat; needs micromamba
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
	go mod edit -require github.com/aws/aws-sdk-go-v2/service/s3@v1.119.10
	cp "$data"/ledger/*.go .
	cp "$1" store.go
	go mod tidy
	go test -vet=off -c -o ledger.test

	! ./ledger.test >failure || fail "50 seeds have not found the bug"
	cat failure
	grep -q 'is booked twice' failure || fail "the test has failed for another reason"
	grep -qF '[rent rent]' failure || fail "the scripted fault has not found the bug"
	grep -qF '[food rent rent]' failure || fail "the sweep has not found the bug"

	local command pattern
	pattern=$(sed -n "s/.*go test -run '\(.TestSweep.*\)'.*/\1/p" failure)
	for i in $(seq 10); do
		! ./ledger.test -test.run "$pattern" >repeated || fail "process $i has passed $pattern"
		grep -qF '[food rent rent]' repeated || fail "process $i has failed for another reason"
	done
	echo "10 processes have repeated the failure of $pattern"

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
	grep '8 of 8 steps have passed' fixed || fail "the test has not run a whole sweep"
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

# find_by_sweep TEXT ARGUMENT... checks that a sweep fails with a text within 30 runs, and that so does its printed
# command, ten times of ten.
find_by_sweep() {
	local command runs
	GOBIN=$work go install ./sim/cmd/s3test
	! "$work/s3test" -sweep "${@:2}" 2>"$work/failure" || fail "the sweep has found nothing"
	cat "$work/failure"
	grep -qF "$1" "$work/failure" || fail "the sweep has failed for another reason"
	runs=$(grep -cE '^s3test: (running|step [0-9]+ of)' "$work/failure")
	((runs <= 30)) || fail "the sweep has taken $runs runs"

	command=$(sed -n 's/.*to repeat this step, run: //p' "$work/failure")
	for i in $(seq 10); do
		! sh -c "$command" 2>"$work/repeated" || fail "repetition $i has passed"
		grep -qF "$1" "$work/repeated" || fail "repetition $i has failed for another reason"
	done
	echo "the sweep has taken $runs runs, and its command has failed ten times of ten"
}

[ $# -gt 0 ] || set -- minio-go aws benchmark restic delta tensorstore s5cmd race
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
		"$work/venv/bin/pip" install --quiet --no-compile deltalake==1.8.0 pyarrow==27.0.0
		run_under_faults "$work/venv/bin/python" "$data/programs/delta.py"
		;;
	tensorstore)
		python3 -m venv "$work/venv"
		"$work/venv/bin/pip" install --quiet --no-compile tensorstore==0.1.87
		counter=("$work/venv/bin/python" "$data/programs/counter.py")
		find_by_sweep 'the counter is 2' -setup "${counter[*]@Q} set-up" -check "${counter[*]@Q} check" -- \
			"${counter[@]}" increment
		;;
	s5cmd)
		micromamba create --quiet --yes --prefix "$work/conda" -c conda-forge s5cmd=2.3.0
		PATH=$work/conda/bin:$PATH find_by_sweep 'EOF on' \
			-setup "$data/programs/cat.sh set-up" -check "$data/programs/cat.sh check" -- "$data/programs/cat.sh" run
		;;
	race) go test -vet=off -race -run . ./sim/s3test ./sim/cmd/s3test ;;
	*) fail "there is no check named $check" ;;
	esac
done
