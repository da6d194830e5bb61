package mime

import (
	"fmt"

	"granary/core/lib/codec"
)

// Part is a message, or one of its MIME parts. The codec can store it.
type Part struct {
	// Offsets in the whole message. The header is [Header, Body), with its empty line. The body is [Body,
	// End).
	Header, Body, End int64
	// Parts are the parts of a multipart, or the one message in a message/rfc822.
	Parts []*Part

	kind   kind
	lines  int64  // of the body
	fields []byte // the lines of the header that BODYSTRUCTURE shows
}

// kind says what the body of a part is. The values are stored.
type kind uint8

const (
	leaf      kind = iota // content
	multipart             // Parts, perhaps none
	enclosing             // a message, which is Parts[0]
	opaque                // not looked into, because of a limit
)

// storedPart is a part without its children, which follow it in a list. A tree would be too deep for the
// codec.
type storedPart struct {
	Header int64  `cbor:"1,keyasint,omitempty"`
	Body   int64  `cbor:"2,keyasint,omitempty"`
	End    int64  `cbor:"3,keyasint,omitempty"`
	Lines  int64  `cbor:"4,keyasint,omitempty"`
	Kind   kind   `cbor:"5,keyasint,omitempty"`
	Depth  int    `cbor:"6,keyasint,omitempty"`
	Fields []byte `cbor:"7,keyasint,omitempty"`
}

// MarshalCBOR returns the part and all parts in it as one list.
func (p Part) MarshalCBOR() ([]byte, error) { return codec.Marshal(p.flatten(nil, 0)) }

func (p *Part) flatten(list []storedPart, depth int) []storedPart {
	list = append(list, storedPart{p.Header, p.Body, p.End, p.lines, p.kind, depth, p.fields})
	for _, child := range p.Parts {
		list = child.flatten(list, depth+1)
	}
	return list
}

// UnmarshalCBOR reads the output of MarshalCBOR. It refuses parts that do not nest.
func (p *Part) UnmarshalCBOR(data []byte) error {
	var list []storedPart
	if err := codec.Unmarshal(data, &list); err != nil {
		return err
	}
	parts := make([]Part, len(list))
	var path []*Part // from the root to the part before
	for i, s := range list {
		parts[i] = Part{Header: s.Header, Body: s.Body, End: s.End,
			kind: s.Kind, lines: s.Lines, fields: s.Fields}
		if s.Depth < min(i, 1) || s.Depth > min(len(path), depthMax) {
			return fmt.Errorf("%w: MIME part %d has depth %d", codec.ErrMalformed, i, s.Depth)
		}
		if path = path[:s.Depth]; i > 0 {
			path[s.Depth-1].Parts = append(path[s.Depth-1].Parts, &parts[i])
		}
		path = append(path, &parts[i])
	}
	if len(parts) == 0 || !parts[0].nests(0, parts[0].End) {
		return fmt.Errorf("%w: the MIME parts do not nest", codec.ErrMalformed)
	}
	*p = parts[0]
	return nil
}

// nests reports whether the part lies in [from, to), and has the children that its kind allows, in order.
func (p *Part) nests(from, to int64) bool {
	if p.Header < from || p.Body < p.Header || p.End < p.Body || to < p.End || p.lines < 0 {
		return false
	}
	from = p.Body
	for _, child := range p.Parts {
		if !child.nests(from, p.End) {
			return false
		}
		from = child.End
	}
	if p.kind == enclosing {
		return len(p.Parts) == 1
	}
	return p.kind == multipart || len(p.Parts) == 0
}

// Find returns the part of the message p that has some part numbers, or nil. No numbers name p itself.
func (p *Part) Find(path []int) *Part {
	for i, number := range path {
		inner := i < len(path)-1
		switch {
		case p.kind == multipart && number >= 1 && number <= len(p.Parts):
			p = p.Parts[number-1]
		case p.kind == multipart, number != 1, inner && p.kind != enclosing:
			return nil
		}
		if inner && p.kind == enclosing {
			p = p.Parts[0]
		}
	}
	return p
}

// Specifier is what follows the part numbers in the name of a section.
type Specifier uint8

// The specifiers of RFC 9051 §6.4.5.1.
const (
	Whole  Specifier = iota // BODY[] and BODY[1.2]
	Header                  // HEADER; for HEADER.FIELDS give these bytes to AppendFields
	Text                    // TEXT
	MIME                    // MIME
)

// Section returns where a section of the message p lies. If there is none, ok is false; Dovecot then
// answers with an empty string.
func (p *Part) Section(path []int, s Specifier) (offset, n int64, ok bool) {
	if p = p.Find(path); p == nil {
		return 0, 0, false
	}
	if len(path) > 0 && (s == Header || s == Text) {
		if p.kind != enclosing {
			return 0, 0, false
		}
		p = p.Parts[0]
	}
	switch {
	case s == Header || s == MIME:
		return p.Header, p.Body - p.Header, true
	case s == Whole && len(path) == 0:
		return p.Header, p.End - p.Header, true
	}
	return p.Body, p.End - p.Body, true
}
