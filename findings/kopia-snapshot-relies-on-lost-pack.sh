#!/usr/bin/env bash
# After a pack is lost, Kopia reports success for a new snapshot that cannot be restored, although it has just read
# the intact file. The index still lists the content, even after "snapshot fix invalid-files --commit".
#
# Seen with Kopia 0.21.1: "fix: ok; new snapshot: ok; restore: failed"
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
cp -r first second
seen="fix: $(status snapshot fix invalid-files --commit); new snapshot: $(status snapshot create second)"
run restore "$dir/second" out >log 2>&1 && seen+="; restore: ok" || seen+="; restore: failed"
echo "$seen"
[ "$seen" = 'fix: ok; new snapshot: ok; restore: failed' ] && grep -q 'BLOB not found' log
