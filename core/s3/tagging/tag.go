// Package tagging has the tags of objects and buckets: pairs of a key and a value, each key once.
//
// Source: "Categorizing your objects using tags" in the S3 user guide.
package tagging

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits of S3: the tags of an object and of a bucket, and the characters of a key and of a value.
const (
	ObjectMax = 10
	BucketMax = 50
	KeyMax    = 128
	ValueMax  = 256
)

// ErrInvalid means that tags break a rule of S3.
var ErrInvalid = errors.New("invalid tag")

// Tag is one tag.
type Tag struct {
	Key   string `cbor:"1,keyasint" json:"key"`
	Value string `cbor:"2,keyasint,omitempty" json:"value"`
}

// Set is a list of tags, in the order of the client.
type Set []Tag

// Parse parses the form of the header x-amz-tagging: "key=value&key=value", each part escaped as in a query.
// It checks no limits.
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

// String returns the tags in the form of Parse; empty for none.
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

// Get returns the value of a key, and whether there is one.
func (s Set) Get(key string) (value string, ok bool) {
	for _, t := range s {
		if t.Key == key {
			return t.Value, true
		}
	}
	return "", false
}

// Check checks each tag, and that no key is there twice.
//
// Errors: ErrInvalid.
func (s Set) Check() error {
	for i, t := range s {
		switch {
		case t.Key == "" || !valid(t.Key, KeyMax):
			return fmt.Errorf("%w: the key %.40q: want 1 to %d letters, digits, spaces and _.:/=+-@",
				ErrInvalid, t.Key, KeyMax)
		case strings.HasPrefix(strings.ToLower(t.Key), "aws:"):
			return fmt.Errorf("%w: the key %.40q: aws: is reserved", ErrInvalid, t.Key)
		case !valid(t.Value, ValueMax):
			return fmt.Errorf("%w: the value of %.40q: want up to %d letters, digits, spaces and _.:/=+-@",
				ErrInvalid, t.Key, ValueMax)
		}
		if _, twice := s[:i].Get(t.Key); twice {
			return fmt.Errorf("%w: the key %.40q is there twice", ErrInvalid, t.Key)
		}
	}
	return nil
}

// valid reports whether a text has only allowed characters, and at most so many.
func valid(s string, most int) bool {
	refused := func(r rune) bool {
		return !unicode.In(r, unicode.L, unicode.N, unicode.Z) && !strings.ContainsRune("_.:/=+-@", r)
	}
	return utf8.ValidString(s) && utf8.RuneCountInString(s) <= most && !strings.ContainsFunc(s, refused)
}
