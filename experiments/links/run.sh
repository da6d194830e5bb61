#!/usr/bin/env bash
# Measures transfers on bad links, with real processes, and writes the reports to bin/studies/links. Needs root.
# BEFORE=FILE and GARAGE=FILE add comparisons, ONLY selects studies, and the arguments are flags of the study command.
set -euo pipefail
cd "$(dirname "$0")/../.."

go build -o bin/ ./prod/cmd/granary ./netsim/cmd/wan ./experiments/cmd/study
study=(bin/study)
if chrt -r 5 true 2>/dev/null; then study=(chrt -r 5 bin/study); fi

for name in ${ONLY:-small download uploads catch-up controls dsl fast idle}; do
	file=experiments/links/$name.toml
	systems=granary
	if grep -q '"garage"' "$file"; then systems+=${GARAGE:+,garage}; fi
	"${study[@]}" -real -out "bin/studies/links/$name" -systems "$systems" -granary bin/granary -wan bin/wan \
		-before "${BEFORE:-}" -garage "${GARAGE:-}" "$@" "$file"
done
