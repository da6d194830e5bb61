#!/usr/bin/env bash
# Records the last commit in releases.txt, as the release that prod/internal/cli/version.go names. It refuses until the
# earlier steps of docs/internals/releasing.md are done.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() {
	echo "$1" >&2
	exit 1
}

release=$(sed -n 's/^const Release = "\(.*\)"/\1/p' prod/internal/cli/version.go)
[ -z "$(git status --porcelain)" ] || fail "commit your changes first"
go run ./bench release -table "${CHECK_TABLE:-bench/results/releases/$release.md}" -verify
[ -d "prod/compat/testdata/$release" ] || fail "run make fixtures RELEASE=$release first"
level=$(go run ./prod/cmd/granary version | sed -n 's/^feature level: *//p')
grep -qw "^$level" sim/tools/internal/lint/schema/released.txt || fail "run make schema FREEZE=1 first"

{
	git show HEAD:prod/package/releases.txt | awk -v release="$release" '$1 != release'
	echo "$release $(git rev-parse HEAD)"
} >prod/package/releases.txt
