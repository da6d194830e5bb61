package table

import (
	"bytes"
	"fmt"

	"granary/core/lib/kv"
)

// ListPosition is a position between two rows of a listing. The zero value is the beginning.
type ListPosition struct {
	kind positionKind
	key  []byte
}

type positionKind uint8

const (
	fromStart   positionKind = 0
	afterKey    positionKind = 1
	afterPrefix positionKind = 2
	atKey       positionKind = 3 // before the row at a key; no page ends there, so it is never encoded
)

// AfterKey returns the listing position after the row at sort.
func AfterKey(sort []byte) ListPosition { return ListPosition{afterKey, sort} }

// AfterPrefix returns the listing position after all rows whose sort keys start with prefix. prefix must not
// be empty.
func AfterPrefix(prefix []byte) ListPosition { return ListPosition{afterPrefix, prefix} }

// IsZero reports whether p is the beginning of a listing.
func (p ListPosition) IsZero() bool { return p.kind == fromStart }

// After returns the key that p follows, and whether that key is a prefix.
func (p ListPosition) After() (key []byte, prefix bool) { return p.key, p.kind == afterPrefix }

// startKey returns the lowest sort key after p. ok is false if there is no such key.
func (p ListPosition) startKey() (start []byte, ok bool) {
	switch p.kind {
	case atKey:
		return p.key, true
	case afterKey:
		return append(append(make([]byte, 0, len(p.key)+1), p.key...), 0), true
	case afterPrefix:
		start = kv.PrefixEnd(p.key)
		return start, start != nil
	}
	return nil, true
}

// positionFormatVersion is the first byte of an encoded ListPosition.
const positionFormatVersion = 1

// Encode serializes p for a continuation token. The zero ListPosition encodes as nil.
//
//	version 1 | kind: 1 after key, 2 after prefix | key or prefix
func (p ListPosition) Encode() []byte {
	if p.kind == fromStart {
		return nil
	}
	return append([]byte{positionFormatVersion, byte(p.kind)}, p.key...)
}

// ParseListPosition parses the output of ListPosition.Encode and rejects any other input.
//
// Errors: ErrBadListPosition.
func ParseListPosition(b []byte) (ListPosition, error) {
	if len(b) == 0 {
		return ListPosition{}, nil
	}
	bad := func(format string, args ...any) (ListPosition, error) {
		return ListPosition{}, fmt.Errorf("%w: %s", ErrBadListPosition, fmt.Sprintf(format, args...))
	}
	if b[0] != positionFormatVersion {
		return bad("version %d, want %d", b[0], positionFormatVersion)
	}
	if len(b) < 2 || len(b) > 2+kv.KeyMax {
		return bad("%d bytes, want 2 to %d", len(b), 2+kv.KeyMax)
	}
	r := ListPosition{positionKind(b[1]), bytes.Clone(b[2:])}
	if (r.kind != afterKey && r.kind != afterPrefix) || (r.kind == afterPrefix && len(r.key) == 0) {
		return bad("kind %d with a key of %d bytes", r.kind, len(r.key))
	}
	return r, nil
}
