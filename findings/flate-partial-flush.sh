#!/usr/bin/env bash
# The DEFLATE reader of klauspost/compress may wait for more input though a block is complete, also with
# WithPartialBlock. In a block with its own Huffman codes it reads ten bits ahead, the size of the shortest next block.
# But zlib's Z_PARTIAL_FLUSH may send only the first few of those bits. An IMAP server with COMPRESS then never sees the
# commands of mbsync or Mutt, and both sides wait.
#
# Seen with klauspost/compress v1.20.3: for 37 of 40 texts, the reader asks for more before it returns the text; zlib
# returns each. Exits 0 while that is so. Needs Go and Python 3.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 - >streams <<'PY'
import zlib
for count in range(12, 52):
    text = "".join(f"{i} UID FETCH {i} (INTERNALDATE BODY.PEEK[])\r\n" for i in range(count)).encode()
    deflate = zlib.compressobj(wbits=-15)
    stream = deflate.compress(text) + deflate.flush(zlib.Z_PARTIAL_FLUSH)
    assert zlib.decompressobj(-15).decompress(stream) == text
    print(len(text), stream.hex())
PY
cat >main.go <<'GO'
package main

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"github.com/klauspost/compress/flate"
)

// silence is a peer that waits for an answer.
type silence struct{ asked bool }

func (s *silence) Read([]byte) (int, error) { s.asked = true; return 0, io.ErrNoProgress }

func main() {
	size, stream, waits := 0, []byte{}, 0
	for {
		if _, err := fmt.Scanf("%d %x\n", &size, &stream); err != nil {
			break
		}
		var peer silence
		r := flate.NewReaderOpts(io.MultiReader(bytes.NewReader(stream), &peer), flate.WithPartialBlock())
		if io.ReadFull(r, make([]byte, size)); peer.asked {
			waits++
		}
	}
	fmt.Println(waits, "of 40 wait")
	if waits == 0 {
		os.Exit(1)
	}
}
GO
go mod init partial 2>/dev/null && go get github.com/klauspost/compress@v1.20.3 2>/dev/null
go run . <streams
