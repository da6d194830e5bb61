#!/usr/bin/env bash
# Go's archive/zip writes neither the size nor a ZIP64 field into the local header of a file above 4 GiB, even if
# the FileHeader has the size. It still writes 64-bit sizes after the content, which a sequential reader takes for
# 32-bit ones. core/lib/zipstream therefore writes its own headers.
#
# Seen with Go 1.26.8 and bsdtar 3.6.2: ZIP compressed data is wrong size (read 4296015872, expected 1048576)
# That is the version in Debian 12. bsdtar 3.7.7 reads the same stream without an error.
# Exits 0 while that is so. Needs Go and micromamba. The archive is never stored.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge libarchive=3.6.2
cat > "$dir/main.go" <<'GO'
package main

import (
	"archive/zip"
	"os"
)

func main() {
	const size = 4097 << 20
	archive, chunk := zip.NewWriter(os.Stdout), make([]byte, 1<<20)
	w, _ := archive.CreateHeader(&zip.FileHeader{Name: "video", CompressedSize64: size, UncompressedSize64: size})
	for range size / len(chunk) {
		w.Write(chunk)
	}
	archive.Close()
}
GO
GOTOOLCHAIN=go1.26.8 go run "$dir/main.go" | "$dir/env/bin/bsdtar" -xOf - > /dev/null 2> "$dir/errors" || true
grep 'wrong size' "$dir/errors"
