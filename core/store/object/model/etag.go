package model

import (
	"encoding/hex"
	"strings"
)

// ETag is the stored form of an ETag. Packing the leading hexadecimal digits halves its size:
//
//	n, 1 byte | n bytes, shown to clients in hexadecimal | text suffix, such as "-3"
type ETag []byte

// NewETag returns the stored form of an ETag that is given without quotes.
func NewETag(text string) ETag {
	n := len(text) - len(strings.TrimLeft(text, "0123456789abcdef"))
	raw, _ := hex.DecodeString(text[:min(n, 2*0xff)&^1]) // cannot fail: the input is all hexadecimal digits
	return append(append(ETag{byte(len(raw))}, raw...), text[2*len(raw):]...)
}

// String returns the ETag as clients see it, without quotes.
func (e ETag) String() string {
	if len(e) == 0 || int(e[0]) >= len(e) {
		return ""
	}
	end := 1 + int(e[0])
	text := hex.AppendEncode(make([]byte, 0, 64), e[1:end])
	return string(append(text, e[end:]...))
}
