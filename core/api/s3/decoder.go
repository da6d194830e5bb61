package s3

import (
	"bytes"
	"encoding/xml"
	"errors"
)

// Bounds of an XML document. Without them, decoding takes twenty times its size in memory.
const (
	depthMax      = 16
	attributesMax = 16       // of an element
	tokenMax      = 64 << 10 // bytes of a tag or a text
)

var errShape = errors.New("elements are nested too deeply, or have too many attributes, or too long a text")

// newDecoder returns a decoder that refuses a document beyond the bounds.
func newDecoder(b []byte) *xml.Decoder {
	t := &boundedTokens{Reader: bytes.NewReader(b)}
	t.raw = xml.NewDecoder(t)
	return xml.NewTokenDecoder(t)
}

// boundedTokens gives bytes to a decoder, and passes its tokens on.
type boundedTokens struct {
	*bytes.Reader
	raw          *xml.Decoder
	depth, taken int
}

// ReadByte implements io.ByteReader.
func (t *boundedTokens) ReadByte() (byte, error) {
	if t.taken++; t.taken > tokenMax {
		return 0, errShape
	}
	return t.Reader.ReadByte()
}

// Token implements xml.TokenReader.
func (t *boundedTokens) Token() (xml.Token, error) {
	t.taken = 0
	token, err := t.raw.RawToken()
	switch e := token.(type) {
	case xml.StartElement:
		if t.depth++; t.depth > depthMax || len(e.Attr) > attributesMax {
			return nil, errShape
		}
	case xml.EndElement:
		t.depth--
	}
	if t.taken > tokenMax { // a text ends at an error, as at the end of the document
		return nil, errShape
	}
	return token, err
}
