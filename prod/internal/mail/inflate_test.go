package mail

import (
	"bytes"
	"compress/flate"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
)

// partialFlush is 13 commands of mbsync, in a block with its own codes, after a partial flush of zlib.
const partialFlush = "" +
	"7cd13d0e40501045e15e620f53d288f1ff4abc114210790a11fbdf86f656b7ffaa7354eec5cb6461" +
	"9c452559f660d7de6fbe0f26c3e19fec345bdf2f8da30264416509b2a4b20259515983aca96c4036" +
	"54b6205b2a3b901d950ea4a352734c9f73ab68f927c551ca4f29ae52feea17"

// The client sends no more data until it has received the responses, so reading ahead would block.
func TestInflaterDoesNotReadAhead(t *testing.T) {
	var want []byte
	for i := 1; i <= 13; i++ {
		want = fmt.Appendf(want, "%d UID FETCH %[1]d (INTERNALDATE BODY.PEEK[])\r\n", i)
	}
	sent, _ := hex.DecodeString(partialFlush)
	waits := iotest.ErrReader(io.ErrNoProgress)
	got := make([]byte, 4096)
	n, err := newInflater(io.MultiReader(bytes.NewReader(sent), waits)).Read(got)
	if err != nil || !bytes.Equal(got[:n], want) {
		t.Errorf("got %q, %v", got[:n], err)
	}
}

func deflated(data []byte, level int) []byte {
	var out bytes.Buffer
	w, _ := flate.NewWriter(&out, level)
	w.Write(data[:len(data)/3])
	w.Flush()
	w.Write(data[len(data)/3:])
	w.Close()
	return out.Bytes()
}

// The test covers all block types, and back-references of every length and across the whole window.
func TestInflaterDecodesEveryLevel(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	data := []byte("a")
	for len(data) < 200_000 {
		from := len(data) - 1 - r.IntN(min(len(data), 1<<r.IntN(16)))
		for i := range r.IntN(300) {
			data = append(data, data[from+i])
		}
		data = fmt.Appendf(data, "%c%x", r.IntN(256), r.Uint64())
	}
	for level := flate.HuffmanOnly; level <= flate.BestCompression; level++ {
		for _, want := range [][]byte{data, data[:9], nil} {
			got, err := io.ReadAll(newInflater(bytes.NewReader(deflated(want, level))))
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("level %d: %d bytes became %d other ones: %v", level, len(want), len(got), err)
			}
		}
	}
}

// No bytes crash the inflater, and it agrees with the standard library on all that this accepts.
//
//fuzz:others
func FuzzInflater(f *testing.F) {
	for _, level := range []int{flate.NoCompression, flate.BestCompression} {
		f.Add(deflated([]byte(partialFlush+partialFlush), level))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got, err := io.ReadAll(io.LimitReader(newInflater(bytes.NewReader(data)), 1<<17))
		want, refused := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(data)), 1<<17))
		if refused == nil && (err != nil || !bytes.Equal(got, want)) {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}
