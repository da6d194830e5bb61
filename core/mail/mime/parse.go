package mime

import (
	"bytes"
	"slices"
)

// Parsing limits per message. A serialized part takes up to 32 bytes in addition to its header fields.
const (
	depthMax         = 32
	partsMax         = 2000
	fieldsMax        = 192 << 10 // total bytes of header fields retained from all parts
	essentialReserve = 64 << 10  // share of fieldsMax reserved for essentialFields
	boundaryMax      = 80        // leading bytes of a boundary that are compared; RFC 2046 allows 70
)

// The header fields that a Part retains.
var (
	essentialFields = []string{"Content-Type", "Content-Transfer-Encoding"}
	contentFields   = []string{"Content-ID", "Content-Description", "Content-MD5", "Content-Disposition",
		"Content-Language", "Content-Location"}
)

// Parse returns the MIME structure of a message. The result does not reference message.
func Parse(message []byte) *Part {
	p := parser{message: message, fieldBudget: fieldsMax}
	root, _ := p.parsePart(0, partContext{})
	return root
}

// parser holds the state of a single forward pass over a message.
type parser struct {
	message     []byte
	boundaries  [][]byte // boundaries of the enclosing multiparts, outermost first
	parts       int      // number of parts parsed so far
	fieldBudget int      // bytes of fieldsMax remaining
}

// partContext describes the position of a part within its parent.
type partContext struct {
	depth    int
	enclosed bool // the part is an encapsulated message
	digest   bool // the parent is a digest, so the default type is message/rfc822
}

// delimiter is the boundary line that ends a part, or the end of the message.
type delimiter struct {
	level      int // index into parser.boundaries; -1 at the end of the message
	start, end int // offsets of the line
	closing    bool
}

// parsePart parses the part at offset start, and returns it with the delimiter that ends it.
func (p *parser) parsePart(start int, parent partContext) (*Part, delimiter) {
	p.parts++
	body := p.headerEnd(start)
	part := &Part{Header: int64(start), Body: int64(body)}
	complete := p.copyStructureFields(part, parent.enclosed)
	media := part.contentType()
	switch {
	case media.matchesType("multipart", ""):
		part.kind = kindMultipart
	case media.matchesType("message", "rfc822"), media.matchesType("message", "global"), parent.digest &&
		!media.declared:
		part.kind = kindMessage
	}

	if !complete || (part.kind != kindLeaf && (parent.depth == depthMax || p.parts == partsMax)) {
		part.kind = kindOpaque
	}
	var next delimiter
	inner := partContext{
		depth:    parent.depth + 1,
		enclosed: part.kind == kindMessage,
		digest:   media.matchesType("multipart", "digest"),
	}
	if boundary, ok := media.params.get("boundary"); ok && part.kind == kindMultipart {
		next = p.parseMultipart(part, boundary, inner)
	} else if part.kind == kindMessage {
		part.Parts = make([]*Part, 1)
		part.Parts[0], next = p.parsePart(body, inner)
	} else {
		next = p.nextDelimiter(body)
	}
	p.finishPart(part, next)
	return part, next
}

// parseMultipart parses the body of a multipart and returns the outer delimiter that ends it.
func (p *parser) parseMultipart(part *Part, boundary string, inner partContext) delimiter {
	level := len(p.boundaries)
	p.boundaries = append(p.boundaries, []byte(boundary[:min(len(boundary), boundaryMax)]))
	next := p.nextDelimiter(int(part.Body))
	for next.level == level && !next.closing {
		var child *Part
		child, next = p.parsePart(next.end, inner)
		part.Parts = append(part.Parts, child)
	}
	p.boundaries = p.boundaries[:level]
	if next.level == level {
		part.End = int64(next.end)
		return p.nextDelimiter(next.end)
	}
	return next
}

// finishPart sets a part's end offset and line count. The line break before a delimiter belongs to that
// delimiter (RFC 2046 §5.1.1), unless it terminates another delimiter.
func (p *parser) finishPart(part *Part, next delimiter) {
	text := p.message[part.Header:next.start]
	if next.level >= 0 {
		text = trimLineEnd(text)
	}
	part.End = max(part.End, part.Header+int64(len(text)))
	if int64(next.start) == part.Body { // the header's final line break may belong to the delimiter
		part.Body = part.End
		if part.kind == kindMessage {
			*part.Parts[0] = Part{Header: part.End, Body: part.End, End: part.End}
		}
	}
	if n := len(part.Parts); n > 0 {
		part.End = max(part.End, part.Parts[n-1].End)
	}
	if part.kind != kindMultipart {
		part.lines = int64(bytes.Count(p.message[part.Body:part.End], []byte("\n")))
	}
}

// headerEnd returns the offset after the blank line that ends a header, or the offset of a delimiter that
// occurs first.
func (p *parser) headerEnd(offset int) int {
	for offset < len(p.message) {
		if _, ok := p.delimiterAt(offset); ok {
			break
		}
		line := firstLine(p.message[offset:])
		offset += len(line)
		if isEmptyLine(line) {
			break
		}
	}
	return offset
}

// copyStructureFields copies the header fields needed for BODYSTRUCTURE into the part. It reports whether the
// essential fields fit in the budget.
func (p *parser) copyStructureFields(part *Part, enclosed bool) bool {
	complete := true
	for f := range Fields(p.message[part.Header:part.Body]) {
		essential := slices.ContainsFunc(essentialFields, f.HasName)
		shown := slices.ContainsFunc(contentFields, f.HasName) ||
			(enclosed && slices.ContainsFunc(envelopeFields[:], f.HasName))
		switch {
		case essential && len(f.Raw) > min(p.fieldBudget, essentialReserve):
			complete = false
		case essential, shown && len(f.Raw) <= p.fieldBudget-essentialReserve:
			part.fields = append(part.fields, f.Raw...)
			p.fieldBudget -= len(f.Raw)
		}
	}
	return complete
}

// nextDelimiter returns the first delimiter at or after offset, which must be the start of a line.
func (p *parser) nextDelimiter(offset int) delimiter {
	for len(p.boundaries) > 0 {
		if d, ok := p.delimiterAt(offset); ok {
			return d
		}
		// Base64 contains no dash, so this search skips an entire attachment.
		dash := bytes.IndexByte(p.message[offset:], '-')
		if dash < 0 {
			break
		}
		offset += dash
		if dash == 0 || p.message[offset-1] != '\n' {
			offset += len(firstLine(p.message[offset:]))
		}
	}
	return delimiter{level: -1, start: len(p.message), end: len(p.message)}
}

// delimiterAt reports whether the line at offset is a delimiter. The line only has to start with a boundary
// (RFC 2046 §5.1.1). If several boundaries match, the longest wins, and then the innermost.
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
