#!/usr/bin/env bash
# Makes five backups with restic, prunes three, reads all data back, and compares a restore with the original files.
# Run it under the command s3test.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/$S3TEST_BUCKET RESTIC_PASSWORD=test
restic() { command restic --no-cache --quiet "$@"; }

restic init >/dev/null
mkdir files
for round in 1 2 3 4 5; do
	head -c 4000000 /dev/urandom >files/replaced
	head -c 2000000 /dev/urandom | split -b 50000 - "files/added-$round-"
	restic backup files
done
restic forget --keep-last 2 --prune
restic check --read-data
restic restore latest --target restored
diff -r files restored/files
echo "restic: the check has passed, and the restored files are identical"
