#!/usr/bin/env bash
# Sets the Go module path and the address of the download page in the source tree in the working directory. It can be
# run again when the project moves.
#   set-home.sh MODULE DOWNLOAD
set -euo pipefail
fail() { echo "set-home: $1" >&2; exit 1; }
OLD=$(sed -n 's/^module //p' go.mod) NEW=${1:-} DOWNLOAD=${2:-}
export OLD NEW DOWNLOAD
[[ $NEW =~ ^[a-z0-9-]+(\.[a-z0-9-]+)+(/[A-Za-z0-9_][A-Za-z0-9_.-]*)+$ ]] ||
	fail "MODULE must be a module path, such as example.org/team/granary"
[[ $DOWNLOAD =~ ^https://[A-Za-z0-9_.~:/%+-]+$ ]] || fail "DOWNLOAD must be an https address without a query"
[ -z "$(git status --porcelain)" ] || fail "commit your changes first, so that git reset --hard can undo this"

# The module may have the same name as the program, which also occurs in stored formats. It is therefore replaced
# only before a top-level directory, and in the declarations of the module path. Release fixtures never change.
git grep -lzIF "$OLD" -- . ':!prod/compat/testdata' | xargs -0 perl -pi -e '
	s{(?<![\w/.-])\Q$ENV{OLD}\E(?=/(?:bench|core|experiments|netsim|plots|prod|sim)\b)}{$ENV{NEW}}g;
	s{(-require |-replace )\Q$ENV{OLD}\E(?=[\@=])}{$1$ENV{NEW}}g;
	s{^(module |const [Mm]odule = ")\Q$ENV{OLD}\E("?)$}{$1$ENV{NEW}$2}'

# A module with an address needs no checkout, so the manual fetches it instead.
git ls-files -z 'docs/*.md' README.md | xargs -0 perl -pi -e '
	s{^go mod edit -require \S+ -replace \S+$}{go get $ENV{NEW}\@latest};
	s{^go install -C \S+ \./(\S+)}{go install $ENV{NEW}/$1\@latest};
	s{^(go get )\Q$ENV{OLD}\E(?=\@)}{$1$ENV{NEW}};
	s{ You need a checkout.*<!-- checkout -->$}{}'

# The analyzer's test packages are found by their import paths. One path may contain the other, hence the two moves.
packages=sim/tools/internal/lint/testdata/src
git mv "$packages/$OLD" "$packages/moving"
find "$packages" -type d -empty -delete
mkdir -p "$(dirname "$packages/$NEW")"
git mv "$packages/moving" "$packages/$NEW"

perl -pi -e 's{.*(?= <!-- download -->$)}{[Download]($ENV{DOWNLOAD}) a binary or a Debian package, or build your own.}' \
	README.md docs/how-to/install.md
perl -ni -e 'print unless /^repository-artifact:/; print "repository-artifact: $ENV{DOWNLOAD}\n" if eof' CITATION.cff
perl -ni -e 'print unless /^home:/; print "home: $ENV{DOWNLOAD}\n" if eof' prod/package/helm/granary/Chart.yaml
git ls-files -z '*.go' | xargs -0 gofmt -w
