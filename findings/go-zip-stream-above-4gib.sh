#!/usr/bin/env bash
# Go's archive/zip writes neither the size nor a ZIP64 field into the local header of a file above 4 GiB, even if
# the FileHeader has the size. It still writes 64-bit sizes after the content, which a sequential reader takes for
# 32-bit ones. core/lib/zipstream therefore writes its own headers.
#
# Seen with Go 1.26 and bsdtar 3.6.2: ZIP compressed data is wrong size (read 4296015872, expected 1048576)
# Exits 0 while that is so. Needs Go and bsdtar, and no disk space.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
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
go run "$dir/main.go" | bsdtar -xOf - > /dev/null 2> "$dir/errors" || true
grep 'wrong size' "$dir/errors"
