#!/usr/bin/env bash
# "kopia snapshot verify" succeeds on a repository that has lost its whole index, because it then finds no snapshots.
#
# Seen with Kopia 0.21.1: "without data: failed; without data and index: ok"
# Exits 0 while that is so. Needs the kopia program; .ci/run shows how to build it.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cd "$dir"
run() { env -i PATH="$PATH" HOME="$dir/home" USER=me KOPIA_PASSWORD=secret KOPIA_CHECK_FOR_UPDATES=false kopia "$@"; }
status() { rm -rf home/.cache; run "$@" >/dev/null 2>&1 && echo ok || echo failed; }
mkdir first && echo content >first/file
run repository create filesystem --path "$dir/repository" >/dev/null 2>&1
run snapshot create first >/dev/null 2>&1
rm -r repository/p
seen="without data: $(status snapshot verify --verify-files-percent=100)"
rm -r repository/x
seen+="; without data and index: $(status snapshot verify --verify-files-percent=100)"
echo "$seen"
[ "$seen" = 'without data: failed; without data and index: ok' ]
