#!/usr/bin/env bash
# Prints the version of the source tree in the working directory. It is the last one in releases.txt if the program's
# sources equal those of the commit recorded there. Otherwise it has a suffix, with which Debian sorts development
# builds by time, after that release and before the next. Tags play no part.
set -euo pipefail
read -r release commit < <(grep '^[0-9]' prod/package/releases.txt | tail -1)
# A commit cannot contain its own hash, so releases.txt is among the files that may differ.
sources=(core prod go.mod go.sum ':!prod/package/releases.txt' ':!*_test.go' ':!*/testdata/*' ':!*.md')

if [ ! -e .git ]; then
	echo "$release+dev"
	exit
fi
modified=$(git status --porcelain -- "${sources[@]}")
if [ -z "$modified" ] && git diff --quiet "$commit" HEAD -- "${sources[@]}" 2>/dev/null; then
	echo "$release"
else
	TZ=UTC git log -1 --abbrev=12 --date=format-local:%Y%m%d%H%M%S --format="$release+dev.%cd.%h${modified:+.modified}"
fi
