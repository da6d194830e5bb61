#!/usr/bin/env bash
# A kong parser cannot be used for a second command line, because Parse does not forget which flags were given
# before. Two mutually exclusive flags conflict even if each is in a command line of its own.
#
# Seen with kong v1.17.0: "first: <nil>; second: --on and --off can't be used together"
# Exits 0 while that is so. Needs Go.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cat > "$dir/main.go" <<'GO'
package main

import (
	"fmt"

	"github.com/alecthomas/kong"
)

func main() {
	var flags struct {
		On  bool `xor:"switch"`
		Off bool `xor:"switch"`
	}
	parser := kong.Must(&flags)
	_, first := parser.Parse([]string{"--on"})
	_, second := parser.Parse([]string{"--off"})
	fmt.Printf("first: %v; second: %v\n", first, second)
}
GO
cd "$dir"
go mod init finding 2>/dev/null
go get github.com/alecthomas/kong@v1.17.0 2>/dev/null
go run . | tee out
grep -qx "first: <nil>; second: --on and --off can't be used together" out
