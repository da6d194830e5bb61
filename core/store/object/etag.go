package object

import (
	"encoding/hex"
	"strings"
)

// etag is an ETag as rows store it, with half as many bytes as clients see:
//
//	n, 1 byte | n bytes, in hexadecimal for clients | text, such as "-3"
type etag []byte

func newETag(text string) etag {
	n := len(text) - len(strings.TrimLeft(text, "0123456789abcdef"))
	raw, _ := hex.DecodeString(text[:min(n, 2*0xff)&^1]) // all of it is hexadecimal
	return append(append(etag{byte(len(raw))}, raw...), text[2*len(raw):]...)
}

// String returns what clients see.
func (e etag) String() string {
	if len(e) == 0 || int(e[0]) >= len(e) {
		return ""
	}
	end := 1 + int(e[0])
	text := hex.AppendEncode(make([]byte, 0, 64), e[1:end])
	return string(append(text, e[end:]...))
}
