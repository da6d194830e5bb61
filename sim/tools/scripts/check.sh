#!/usr/bin/env bash
# Lints every JavaScript, shell and Python file that exempt.txt does not list, and checks its types. "make check" runs it
# in the root of the checkout:
#
#   check.sh BIN
#
#   JavaScript  oxlint and tsc, which make installs in BIN/browser from bench/internal/console/package.json
#   shell       shellcheck, from the PATH or from Debian's package
#   Python      ruff and mypy, from requirements.txt
set -euo pipefail
shopt -s extglob
here=$(dirname "$0")
bin=$(realpath "$1")

# sort_files fills the three lists with the files that are not exempt. Without an extension, the first line decides.
javascript=() shell=() python=()
sort_files() {
	local files file kind
	files=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard | grep -vxFf "$here/exempt.txt")
	while IFS= read -r file; do
		[ -f "$file" ] || continue
		kind=${file##*/}
		[[ $kind == ?*.* ]] || read -r kind <"$file" || true
		case $kind in
		*.js | *.mjs | *.cjs | '#!'*node) javascript+=("$file") ;;
		*.sh | *.bash | '#!'*[/\ ]@(sh|bash|dash)?( *)) shell+=("$file") ;;
		*.py | '#!'*python*) python+=("$file") ;;
		esac
	done <<<"$files"
}

# check_exemptions keeps a new file from inheriting the exemption of a deleted one.
check_exemptions() {
	local file status=0
	while IFS= read -r file; do
		[[ $file == '#'* || -f $file ]] || { echo "$file is gone: remove it from $here/exempt.txt"; status=1; }
	done <"$here/exempt.txt"
	return $status
}

check_javascript() {
	local tools=$bin/browser/node_modules/.bin file paths='' status=0
	for file; do
		# tsc reports nothing in other files, so exempt modules can be imported.
		head -n 2 "$file" | grep -q '^// @ts-check' || { echo "$file must begin with // @ts-check"; status=1; }
		paths+="\"$PWD/$file\","
	done
	echo "{\"extends\": \"$PWD/bench/internal/console/tsconfig.json\", \"files\": [$paths]}" >"$bin/browser/tsconfig.json"
	"$tools/oxlint" --deny-warnings "$@" || status=1
	"$tools/tsc" --project "$bin/browser" || status=1
	return $status
}

# unpack_shellcheck does not install the package, and so needs no root.
unpack_shellcheck() (
	mkdir -p "$bin/shellcheck" && cd "$bin/shellcheck" || exit
	apt-get -qq download shellcheck || { apt-get -qq update && apt-get -qq download shellcheck; } || exit
	dpkg -x shellcheck_*.deb . && rm shellcheck_*.deb
)

check_shell() {
	local PATH=$PATH:$bin/shellcheck/usr/bin
	command -v shellcheck >/dev/null || unpack_shellcheck || { echo "install shellcheck"; return 1; }
	shellcheck --external-sources --source-path=SCRIPTDIR "$@"
}

check_python() {
	local venv=$bin/linters file status=0
	if ! cmp -s "$here/requirements.txt" "$venv/requirements.txt"; then
		python3 -m venv --clear "$venv" &&
			"$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/requirements.txt" &&
			cp "$here/requirements.txt" "$venv" || return
	fi
	"$venv/bin/ruff" check --no-cache --target-version py315 --extend-select B "$@" || status=1
	# The files are separate programs, and several can have the same name.
	for file; do
		"$venv/bin/mypy" --cache-dir "$venv/cache" --python-version 3.15 --strict --ignore-missing-imports \
			--follow-imports silent --allow-untyped-calls "$file" || status=1
	done
	return $status
}

sort_files
status=0
check_exemptions || status=1
[ ${#javascript[@]} = 0 ] || check_javascript "${javascript[@]}" || status=1
[ ${#shell[@]} = 0 ] || check_shell "${shell[@]}" || status=1
[ ${#python[@]} = 0 ] || check_python "${python[@]}" || status=1
echo "checked ${#javascript[@]} JavaScript, ${#shell[@]} shell and ${#python[@]} Python files"
exit $status
