// Package tagging implements S3 object and bucket tagging. A tag set is a list of key-value pairs with unique
// keys.
//
// Source: "Categorizing your objects using tags" in the S3 user guide.
//
// This package is not public API, and may change at any time.
package tagging

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// S3's limits on the number of tags per object and per bucket, and on the number of characters in a tag key
// and value.
const (
	ObjectMax = 10
	BucketMax = 50
	KeyMax    = 128
	ValueMax  = 256
)

// ErrInvalid means that a tag set violates S3's constraints.
var ErrInvalid = errors.New("invalid tag")

// Tag is a key-value pair attached to an object or bucket.
type Tag struct {
	Key   string `cbor:"1,keyasint" json:"key"`
	Value string `cbor:"2,keyasint,omitempty" json:"value"`
}

// Set is a list of tags, in the order supplied by the client.
type Set []Tag

// Parse parses the value of an x-amz-tagging header: "key=value&key=value", escaped like a URL query. It does
// not check limits.
//
// Errors: ErrInvalid.
func Parse(header string) (set Set, err error) {
	for piece := range strings.SplitSeq(header, "&") {
		if piece == "" {
			continue
		}
		key, value, _ := strings.Cut(piece, "=")
		var t Tag
		if t.Key, err = url.QueryUnescape(key); err == nil {
			t.Value, err = url.QueryUnescape(value)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
		}
		set = append(set, t)
	}
	return set, nil
}

// String formats the tags as the value of an x-amz-tagging header. An empty set yields "".
func (s Set) String() string {
	var b strings.Builder
	for i, t := range s {
		if i > 0 {
			b.WriteByte('&')
		}
		b.WriteString(url.QueryEscape(t.Key) + "=" + url.QueryEscape(t.Value))
	}
	return b.String()
}

// Get returns the value of the tag with the given key, and whether that tag exists.
func (s Set) Get(key string) (value string, ok bool) {
	for _, t := range s {
		if t.Key == key {
			return t.Value, true
		}
	}
	return "", false
}

// Check validates the key and value of each tag, and rejects duplicate keys.
//
// Errors: ErrInvalid.
func (s Set) Check() error {
	for i, t := range s {
		switch {
		case t.Key == "" || !isValidText(t.Key, KeyMax):
			return fmt.Errorf("%w: the key %.40q: want 1 to %d letters, digits, spaces and _.:/=+-@",
				ErrInvalid, t.Key, KeyMax)
		case strings.HasPrefix(strings.ToLower(t.Key), "aws:"):
			return fmt.Errorf("%w: the key %.40q: aws: is reserved", ErrInvalid, t.Key)
		case !isValidText(t.Value, ValueMax):
			return fmt.Errorf("%w: the value of %.40q: want up to %d letters, digits, spaces and _.:/=+-@",
				ErrInvalid, t.Key, ValueMax)
		}
		if _, twice := s[:i].Get(t.Key); twice {
			return fmt.Errorf("%w: the key %.40q is duplicated", ErrInvalid, t.Key)
		}
	}
	return nil
}

// isValidText reports whether s has at most maxRunes characters, all of which are allowed in tags.
func isValidText(s string, maxRunes int) bool {
	disallowed := func(r rune) bool {
		return !unicode.In(r, unicode.L, unicode.N, unicode.Z) && !strings.ContainsRune("_.:/=+-@", r)
	}
	return utf8.ValidString(s) && utf8.RuneCountInString(s) <= maxRunes && !strings.ContainsFunc(s, disallowed)
}
