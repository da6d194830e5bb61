#!/usr/bin/env bash
# Runs the tests that another project has for object stores: main.sh SUITE SOURCE, where SOURCE names a package
# of a registry with its version. Standard output has a line for each test in the form of go test, pytest,
# cargo test.
set -uo pipefail
cd "$CACHE"

# module unpacks a Go module into a writable folder, and enters it.
module() {
	local from
	from=$(cd / && go mod download -json "$1" | sed -n 's/^\t"Dir": "\(.*\)",$/\1/p')
	mkdir -p src && rm -rf "src/$suite" && cp -r --no-preserve=mode "$from" "src/$suite" && cd "src/$suite" || exit 1
}

# crate does the same with NAME@VERSION of Rust's registry.
crate() {
	rm -rf fetch "src/$suite" && cargo new -q --vcs none fetch && cd fetch && cargo add -q "${1/@/@=}" && cargo fetch -q
	cp -r "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"${1/@/-}" "../src/$suite" && cd "../src/$suite" || exit 1
}

# sdist does the same with a source distribution NAME==VERSION of Python's registry.
sdist() {
	rm -rf fetch "src/$suite" && mkdir -p fetch "src/$suite"
	"$SOURCE/install" suites >&2
	suites/bin/pip download --quiet --no-deps --no-binary "${1%==*}" --dest fetch "$1"
	tar xzf fetch/*.tar.gz --strip-components 1 -C "src/$suite" && cd "src/$suite" || exit 1
}

bucket() { "$CACHE/tools/bin/aws" s3 mb "s3://$1"; }

"$SOURCE/install" tools >&2
suite=$1
source "$SOURCE/suites/$1.sh" "$2"
