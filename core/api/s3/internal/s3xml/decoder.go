package s3xml

import (
	"bytes"
	"encoding/xml"
	"errors"
)

// Limits on XML request bodies. Without them, decoding a body can take twenty times its size in memory.
const (
	xmlDepthMax      = 16
	xmlAttributesMax = 16       // attributes per element
	xmlTokenSizeMax  = 64 << 10 // bytes per tag or text node
)

var errXMLLimits = errors.New("the XML is nested too deeply, or has too many attributes or an overlong text")

// NewDecoder returns an XML decoder that rejects documents with too deep nesting, too many
// attributes or overlong tokens. It skips a byte order mark (XML 1.0, section 4.3.3).
func NewDecoder(b []byte) *xml.Decoder {
	t := &limitedTokenReader{Reader: bytes.NewReader(bytes.TrimPrefix(b, []byte("\uFEFF")))}
	t.raw = xml.NewDecoder(t)
	return xml.NewTokenDecoder(t)
}

// limitedTokenReader is an xml.TokenReader that limits nesting depth, attribute count and token size. It
// feeds bytes to an inner decoder and checks the tokens that the decoder returns.
type limitedTokenReader struct {
	*bytes.Reader
	raw               *xml.Decoder
	depth, tokenBytes int
}

// ReadByte returns the next input byte, or errXMLLimits if the current tag or text node is longer than
// xmlTokenSizeMax.
func (r *limitedTokenReader) ReadByte() (byte, error) {
	r.tokenBytes++
	if r.tokenBytes > xmlTokenSizeMax {
		return 0, errXMLLimits
	}
	return r.Reader.ReadByte()
}

// Token returns the next XML token, or errXMLLimits if it is too long, is nested too deeply or has too many
// attributes.
func (r *limitedTokenReader) Token() (xml.Token, error) {
	r.tokenBytes = 0
	token, err := r.raw.RawToken()
	switch e := token.(type) {
	case xml.StartElement:
		r.depth++
		if r.depth > xmlDepthMax || len(e.Attr) > xmlAttributesMax {
			return nil, errXMLLimits
		}
	case xml.EndElement:
		r.depth--
	}
	if r.tokenBytes > xmlTokenSizeMax { // the decoder ends a text node at a read error as if at EOF
		return nil, errXMLLimits
	}
	return token, err
}
