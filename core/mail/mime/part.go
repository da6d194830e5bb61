package mime

import (
	"fmt"

	"granary/core/lib/codec"
)

// Part describes a message or one of its MIME parts. It can be serialized with package codec.
type Part struct {
	// Byte offsets into the complete message. The header, including its blank line, is [Header, Body), and
	// the body is [Body, End).
	Header, Body, End int64
	// Parts holds the children of a multipart, or the single message encapsulated in a message/rfc822.
	Parts []*Part

	kind   partKind
	lines  int64  // number of lines in the body
	fields []byte // raw header fields needed for BODYSTRUCTURE
}

// partKind classifies the body of a part. The values are persisted and must not change.
type partKind uint8

const (
	kindLeaf      partKind = iota // content without children
	kindMultipart                 // zero or more children in Parts
	kindMessage                   // an encapsulated message in Parts[0]
	kindOpaque                    // not parsed because a limit was reached
)

// Known implements codec.Enum.
func (k partKind) Known() bool { return k <= kindOpaque }

// storedPart is the serialized form of one part. Parts are stored as a flat list in preorder, because a tree
// would exceed the codec's nesting limit.
type storedPart struct {
	Header int64    `cbor:"1,keyasint,omitempty"`
	Body   int64    `cbor:"2,keyasint,omitempty"`
	End    int64    `cbor:"3,keyasint,omitempty"`
	Lines  int64    `cbor:"4,keyasint,omitempty"`
	Kind   partKind `cbor:"5,keyasint,omitempty"`
	Depth  int      `cbor:"6,keyasint,omitempty"`
	Fields []byte   `cbor:"7,keyasint,omitempty"`
}

// MarshalCBOR encodes the part and its descendants as a flat list.
func (p Part) MarshalCBOR() ([]byte, error) { return codec.Marshal(p.appendFlattened(nil, 0)) }

func (p *Part) appendFlattened(list []storedPart, depth int) []storedPart {
	list = append(list, storedPart{p.Header, p.Body, p.End, p.lines, p.kind, depth, p.fields})
	for _, child := range p.Parts {
		list = child.appendFlattened(list, depth+1)
	}
	return list
}

// UnmarshalCBOR decodes the output of MarshalCBOR. It rejects parts whose offsets are not properly nested.
func (p *Part) UnmarshalCBOR(data []byte) error {
	var list []storedPart
	if err := codec.Unmarshal(data, &list); err != nil {
		return err
	}

	parts := make([]Part, len(list))
	var path []*Part // the previous part and its ancestors, root first
	for i, s := range list {
		parts[i] = Part{
			Header: s.Header,
			Body:   s.Body,
			End:    s.End,
			kind:   s.Kind,
			lines:  s.Lines,
			fields: s.Fields,
		}
		if s.Depth < min(i, 1) || s.Depth > min(len(path), depthMax) {
			return fmt.Errorf("%w: MIME part %d has depth %d", codec.ErrMalformed, i, s.Depth)
		}
		path = path[:s.Depth]
		if i > 0 {
			path[s.Depth-1].Parts = append(path[s.Depth-1].Parts, &parts[i])
		}
		path = append(path, &parts[i])
	}

	if len(parts) == 0 || !parts[0].isWellNested(0, parts[0].End) {
		return fmt.Errorf("%w: the MIME parts are not properly nested", codec.ErrMalformed)
	}
	*p = parts[0]
	return nil
}

// isWellNested reports whether the part lies within [from, to) and has a valid number of children for its
// kind, all in order and well nested.
func (p *Part) isWellNested(from, to int64) bool {
	if p.Header < from || p.Body < p.Header || p.End < p.Body || to < p.End || p.lines < 0 {
		return false
	}
	from = p.Body
	for _, child := range p.Parts {
		if !child.isWellNested(from, p.End) {
			return false
		}
		from = child.End
	}
	if p.kind == kindMessage {
		return len(p.Parts) == 1
	}
	return p.kind == kindMultipart || len(p.Parts) == 0
}

// FindPart returns the part of message p with the given IMAP part numbers, or nil if there is none. An empty path
// returns p itself.
func (p *Part) FindPart(path []int) *Part {
	for i, number := range path {
		inner := i < len(path)-1
		switch {
		case p.kind == kindMultipart && number >= 1 && number <= len(p.Parts):
			p = p.Parts[number-1]
		case p.kind == kindMultipart, number != 1, inner && p.kind != kindMessage:
			return nil
		}
		if inner && p.kind == kindMessage {
			p = p.Parts[0]
		}
	}
	return p
}

// Specifier is the keyword that follows the part numbers in an IMAP section, such as HEADER in
// BODY[1.HEADER].
type Specifier uint8

// The section specifiers of RFC 9051 §6.4.5.1.
const (
	SectionWhole  Specifier = iota // BODY[] and BODY[1.2]
	SectionHeader                  // HEADER; for HEADER.FIELDS, pass these bytes to AppendMatchingFields
	SectionText                    // TEXT
	SectionMIME                    // MIME
)

// SectionRange returns the byte range of an IMAP section of message p. ok is false if the section does not exist,
// in which case Dovecot responds with an empty string.
func (p *Part) SectionRange(path []int, s Specifier) (offset, n int64, ok bool) {
	p = p.FindPart(path)
	if p == nil {
		return 0, 0, false
	}
	if len(path) > 0 && (s == SectionHeader || s == SectionText) {
		if p.kind != kindMessage {
			return 0, 0, false
		}
		p = p.Parts[0]
	}
	switch {
	case s == SectionHeader || s == SectionMIME:
		return p.Header, p.Body - p.Header, true
	case s == SectionWhole && len(path) == 0:
		return p.Header, p.End - p.Header, true
	}
	return p.Body, p.End - p.Body, true
}
