package s3

import (
	"bytes"
	"encoding/xml"
	"errors"
)

// Limits on XML documents. Without them, decoding a document can take twenty times its size in memory.
const (
	depthMax      = 16
	attributesMax = 16       // attributes per element
	tokenMax      = 64 << 10 // bytes per tag or text node
)

var errXMLLimits = errors.New("the XML is nested too deeply, or has too many attributes or an overlong text")

// newDecoder returns an XML decoder that rejects documents that exceed the limits above.
func newDecoder(b []byte) *xml.Decoder {
	t := &boundedTokens{Reader: bytes.NewReader(b)}
	t.raw = xml.NewDecoder(t)
	return xml.NewTokenDecoder(t)
}

// boundedTokens enforces the XML limits. It feeds bytes to an inner decoder and checks the tokens that the
// decoder returns.
type boundedTokens struct {
	*bytes.Reader
	raw               *xml.Decoder
	depth, tokenBytes int
}

// ReadByte implements io.ByteReader.
func (t *boundedTokens) ReadByte() (byte, error) {
	if t.tokenBytes++; t.tokenBytes > tokenMax {
		return 0, errXMLLimits
	}
	return t.Reader.ReadByte()
}

// Token implements xml.TokenReader.
func (t *boundedTokens) Token() (xml.Token, error) {
	t.tokenBytes = 0
	token, err := t.raw.RawToken()
	switch e := token.(type) {
	case xml.StartElement:
		if t.depth++; t.depth > depthMax || len(e.Attr) > attributesMax {
			return nil, errXMLLimits
		}
	case xml.EndElement:
		t.depth--
	}
	if t.tokenBytes > tokenMax { // the decoder ends a text node at a read error as if at EOF
		return nil, errXMLLimits
	}
	return token, err
}
