package mime

import (
	"bytes"
	"slices"
)

// Limits of one message. A stored part takes up to 32 bytes besides its fields.
const (
	depthMax    = 32
	partsMax    = 2000
	fieldsMax   = 192 << 10 // bytes of the fields of all parts
	reserve     = 64 << 10  // the last bytes of these are for types and encodings
	boundaryMax = 80        // bytes of a boundary that are compared; RFC 2046 allows 70
)

// The fields that a Part keeps.
var (
	essentialFields = []string{"Content-Type", "Content-Transfer-Encoding"}
	contentFields   = []string{"Content-ID", "Content-Description", "Content-MD5", "Content-Disposition",
		"Content-Language", "Content-Location"}
)

// Parse returns the structure of a message. It keeps no reference to the bytes.
func Parse(message []byte) *Part {
	p := parser{message: message, room: fieldsMax}
	root, _ := p.part(0, place{})
	return root
}

// parser reads a message once, from its beginning to its end.
type parser struct {
	message    []byte
	boundaries [][]byte // of the open multiparts, outermost first
	parts      int      // so far
	room       int      // bytes left for fields
}

// place is what a part knows of its parent.
type place struct {
	depth    int
	enclosed bool // the part is a message in another
	digest   bool // the part is a message/rfc822 unless it says otherwise
}

// delimiter is a line that ends a part, or the end of the message.
type delimiter struct {
	level      int // index of its boundary; -1 at the end of the message
	start, end int // of the line
	closing    bool
}

// part reads the part that begins at an offset, and returns it with the delimiter that ends it.
func (p *parser) part(start int, at place) (*Part, delimiter) {
	p.parts++
	body := p.headerEnd(start)
	part := &Part{Header: int64(start), Body: int64(body)}
	complete := p.keepFields(part, at.enclosed)
	media := part.media()
	switch {
	case media.is("multipart", ""):
		part.kind = multipart
	case media.is("message", "rfc822"), media.is("message", "global"), at.digest && !media.declared:
		part.kind = enclosing
	}
	if !complete || part.kind != leaf && (at.depth == depthMax || p.parts == partsMax) {
		part.kind = opaque
	}
	var next delimiter
	inner := place{depth: at.depth + 1, enclosed: part.kind == enclosing,
		digest: media.is("multipart", "digest")}
	if boundary, ok := media.params.get("boundary"); ok && part.kind == multipart {
		next = p.multipart(part, boundary, inner)
	} else if part.kind == enclosing {
		part.Parts = make([]*Part, 1)
		part.Parts[0], next = p.part(body, inner)
	} else {
		next = p.nextDelimiter(body)
	}
	p.finish(part, next)
	return part, next
}

// multipart reads the body of a multipart, and returns the delimiter of an outer one that ends it.
func (p *parser) multipart(part *Part, boundary string, inner place) delimiter {
	level := len(p.boundaries)
	p.boundaries = append(p.boundaries, []byte(boundary[:min(len(boundary), boundaryMax)]))
	next := p.nextDelimiter(int(part.Body))
	for next.level == level && !next.closing {
		var child *Part
		child, next = p.part(next.end, inner)
		part.Parts = append(part.Parts, child)
	}
	p.boundaries = p.boundaries[:level]
	if next.level == level {
		part.End = int64(next.end)
		return p.nextDelimiter(next.end)
	}
	return next
}

// finish sets the end of a part. The line end before a delimiter belongs to the delimiter (RFC 2046 §5.1.1),
// unless it ends another delimiter.
func (p *parser) finish(part *Part, next delimiter) {
	text := p.message[part.Header:next.start]
	if next.level >= 0 {
		text = trimLineEnd(text)
	}
	part.End = max(part.End, part.Header+int64(len(text)))
	if int64(next.start) == part.Body { // the header may lose its last line end
		part.Body = part.End
		if part.kind == enclosing {
			*part.Parts[0] = Part{Header: part.End, Body: part.End, End: part.End}
		}
	}
	if n := len(part.Parts); n > 0 {
		part.End = max(part.End, part.Parts[n-1].End)
	}
	if part.kind != multipart {
		part.lines = int64(bytes.Count(p.message[part.Body:part.End], []byte("\n")))
	}
}

// headerEnd returns the offset behind the empty line of a header, or that of a delimiter that comes first.
func (p *parser) headerEnd(offset int) int {
	for offset < len(p.message) {
		if _, ok := p.delimiterAt(offset); ok {
			break
		}
		line := firstLine(p.message[offset:])
		if offset += len(line); isEmptyLine(line) {
			break
		}
	}
	return offset
}

// keepFields copies the fields that BODYSTRUCTURE shows into a part. It reports whether the essential ones
// fit.
func (p *parser) keepFields(part *Part, enclosed bool) bool {
	complete := true
	for f := range Fields(p.message[part.Header:part.Body]) {
		essential := slices.ContainsFunc(essentialFields, f.Is)
		shown := slices.ContainsFunc(contentFields, f.Is) ||
			enclosed && slices.ContainsFunc(envelopeFields[:], f.Is)
		switch {
		case essential && len(f.Raw) > min(p.room, reserve):
			complete = false
		case essential, shown && len(f.Raw) <= p.room-reserve:
			part.fields = append(part.fields, f.Raw...)
			p.room -= len(f.Raw)
		}
	}
	return complete
}

// nextDelimiter returns the first delimiter from the beginning of a line on.
func (p *parser) nextDelimiter(offset int) delimiter {
	for len(p.boundaries) > 0 {
		if d, ok := p.delimiterAt(offset); ok {
			return d
		}
		// Base64 has no dash, so this search passes an attachment at once.
		dash := bytes.IndexByte(p.message[offset:], '-')
		if dash < 0 {
			break
		}
		if offset += dash; dash == 0 || p.message[offset-1] != '\n' {
			offset += len(firstLine(p.message[offset:]))
		}
	}
	return delimiter{level: -1, start: len(p.message), end: len(p.message)}
}

// delimiterAt reports whether the line at an offset is a delimiter. A line needs only to begin with a
// boundary (RFC 2046 §5.1.1). The longest boundary wins, and then the innermost.
func (p *parser) delimiterAt(offset int) (delimiter, bool) {
	if !bytes.HasPrefix(p.message[offset:], []byte("--")) || p.parts == partsMax {
		return delimiter{}, false
	}
	line := firstLine(p.message[offset:])
	d, longest := delimiter{level: -1, start: offset, end: offset + len(line)}, 0
	for level, boundary := range p.boundaries {
		if len(boundary) >= longest && bytes.HasPrefix(line[2:], boundary) {
			d.level, longest = level, len(boundary)
		}
	}
	d.closing = bytes.HasPrefix(line[2+longest:], []byte("--"))
	return d, d.level >= 0
}
