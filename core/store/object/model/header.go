package model

import (
	"fmt"
	"hash/crc32"
	"net/url"
	"slices"
	"strings"

	"granary/core/lib/codec"
	"granary/core/s3/importstate"
)

// Header is a header stored with an object: a standard header under its canonical name (Content-Type,
// Cache-Control, …), user metadata as lowercase "x-amz-meta-name", HeaderClass, HeaderTagging, HeaderACL or
// importstate.HeaderMark. A write with any other name fails.
type Header struct {
	Name  string
	Value string
}

const userMetadataPrefix = "x-amz-meta-"

// headerCode is the stored form of a header's name: an index into headerNames.
type headerCode uint8

// Known implements codec.Enum.
func (c headerCode) Known() bool { return int(c) < len(headerNames) }

// headerNames lists the headers that can be stored. Code 0 stands for all user metadata.
var headerNames = []string{
	0:  userMetadataPrefix,
	1:  "Content-Type",
	2:  "Cache-Control",
	3:  "Content-Disposition",
	4:  "Content-Encoding",
	5:  "Content-Language",
	6:  "Expires",
	7:  "X-Amz-Website-Redirect-Location",
	8:  HeaderClass,
	9:  HeaderTagging,
	10: HeaderACL,
	11: importstate.HeaderMark, // from feature level 8
}

// storedHeader is the stored form of a Header.
type storedHeader struct {
	Code  headerCode `cbor:"1,keyasint,omitempty"`
	Value string     `cbor:"2,keyasint"`
	// UserName is the name of user metadata, without its prefix.
	UserName string `cbor:"3,keyasint,omitempty"`
}

// MarshalCBOR encodes the header with a number in place of its name.
func (h Header) MarshalCBOR() ([]byte, error) {
	if name, ok := strings.CutPrefix(h.Name, userMetadataPrefix); ok {
		return codec.Marshal(storedHeader{UserName: name, Value: h.Value})
	}
	code := slices.Index(headerNames, h.Name)
	if code < 0 {
		return nil, fmt.Errorf("the header %.80q cannot be stored with an object", h.Name)
	}
	return codec.Marshal(storedHeader{Code: headerCode(code), Value: h.Value})
}

// EncodedAs implements codec.Wrapper.
func (Header) EncodedAs() any { return storedHeader{} }

// UnmarshalCBOR is the inverse of MarshalCBOR.
func (h *Header) UnmarshalCBOR(data []byte) error {
	var s storedHeader
	if err := codec.Unmarshal(data, &s); err != nil {
		return err
	}
	if !s.Code.Known() || (s.Code != 0 && s.UserName != "") {
		return fmt.Errorf("unknown header %d %.80q", s.Code, s.UserName)
	}
	*h = Header{Name: headerNames[s.Code] + s.UserName, Value: s.Value}
	return nil
}

// HeaderClass is the stored header that names an object's storage class. While the layout has an erasure code, new
// objects of every class but ClassStandard are coded.
const HeaderClass = "X-Amz-Storage-Class"

// HeaderTagging is the stored header that holds an object's tags, URL-encoded as "key=value&…".
const HeaderTagging = "X-Amz-Tagging"

// ChecksumTags returns a checksum of a value of HeaderTagging. It is never 0, and ignores the order and the encoding.
func ChecksumTags(tags string) uint32 {
	parsed, _ := url.ParseQuery(tags) // stored tags are valid
	return crc32.ChecksumIEEE([]byte(parsed.Encode())) | 1
}

// HeaderACL is the stored header that holds an object's canned ACL.
const HeaderACL = "X-Amz-Acl"

// HeaderValue returns the value of the named header, or "" if the header is absent.
func HeaderValue(headers []Header, name string) string {
	for i := range headers {
		if headers[i].Name == name {
			return headers[i].Value
		}
	}
	return ""
}
