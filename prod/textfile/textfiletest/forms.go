// Package textfiletest saves a text in the ways that editors and shells do, for tests of the code that reads it.
//
// This package is not public API, and may change at any time.
package textfiletest

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// Form is one way to save a text.
type Form struct {
	Name  string
	Bytes []byte
}

// Forms returns text, whose lines end in LF, in every form that package textfile takes. The first is text itself.
func Forms(text string) []Form {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	return []Form{
		{"plain", []byte(text)},
		{"mark", []byte("\uFEFF" + text)},
		{"CRLF", []byte(crlf)},
		{"UTF-16LE", encodeUTF16(binary.LittleEndian, crlf)},
		{"UTF-16BE", encodeUTF16(binary.BigEndian, text)},
	}
}

func encodeUTF16(order binary.AppendByteOrder, text string) (raw []byte) {
	for _, unit := range utf16.Encode([]rune("\uFEFF" + text)) {
		raw = order.AppendUint16(raw, unit)
	}
	return raw
}
