package mime

import "strconv"

// StructureOptions selects the variant of the body structure that AppendStructure produces.
type StructureOptions struct {
	Extended bool // BODYSTRUCTURE instead of BODY
	Rev2     bool // IMAP4rev2: describe message/global like message/rfc822
}

// AppendStructure appends the part's IMAP BODY or BODYSTRUCTURE, including the outer parentheses.
func (p *Part) AppendStructure(dst []byte, f StructureOptions) []byte {
	dst = append(dst, '(')
	if p.kind == kindMultipart {
		dst = p.appendMultipart(dst, f)
	} else {
		dst = p.appendSinglePart(dst, f)
	}
	if f.Extended {
		dst = p.appendDisposition(append(dst, ' '))
		dst = p.appendLanguages(append(dst, ' '))
		dst = p.appendField(dst, "Content-Location")
	}
	return append(dst, ')')
}

func (p *Part) appendMultipart(dst []byte, f StructureOptions) []byte {
	for _, child := range p.Parts {
		dst = child.AppendStructure(dst, f)
	}
	if len(p.Parts) == 0 { // the grammar requires at least one part
		dst = new(Part).AppendStructure(dst, f)
	}
	m := p.contentType()
	dst = appendIMAPString(append(dst, ' '), m.sub)
	if f.Extended {
		dst = appendParams(append(dst, ' '), m.params)
	}
	return dst
}

func (p *Part) appendSinglePart(dst []byte, f StructureOptions) []byte {
	m := p.contentType()
	switch {
	case p.kind == kindOpaque:
		m.main, m.sub = "application", "octet-stream"
	case p.kind == kindMessage && !m.matchesType("message", "global"):
		m.main, m.sub = "message", "rfc822"
	}

	if _, ok := m.params.get("charset"); !ok && m.matchesType("text", "") {
		m.params = append(m.params, param{"charset", "us-ascii"})
	}
	dst = appendIMAPString(dst, m.main)
	dst = appendIMAPString(append(dst, ' '), m.sub)
	dst = appendParams(append(dst, ' '), m.params)
	dst = p.appendField(dst, "Content-ID")
	dst = p.appendField(dst, "Content-Description")
	dst = appendIMAPString(append(dst, ' '), p.transferEncoding())
	dst = strconv.AppendInt(append(dst, ' '), p.End-p.Body, 10)
	message := p.kind == kindMessage && (f.Rev2 || m.matchesType("message", "rfc822"))
	if message {
		dst = AppendEnvelope(append(dst, ' '), p.Parts[0].fields)
		dst = p.Parts[0].AppendStructure(append(dst, ' '), f)
	}

	if message || m.matchesType("text", "") {
		dst = strconv.AppendInt(append(dst, ' '), p.lines, 10)
	}
	if f.Extended {
		dst = p.appendField(dst, "Content-MD5")
	}
	return dst
}

// appendField appends a space followed by the value of the named header field, or NIL.
func (p *Part) appendField(dst []byte, name string) []byte {
	return appendHeaderValue(append(dst, ' '), lookupField(p.fields, name))
}

func appendParams(dst []byte, list paramList) []byte {
	if len(list) == 0 {
		return append(dst, "NIL"...)
	}
	dst = append(dst, '(')
	for _, p := range list {
		dst = append(appendIMAPString(dst, p.name), ' ')
		dst = append(appendIMAPString(dst, p.value), ' ')
	}
	return closeParenList(dst)
}

// contentDisposition returns the type and parameters of the part's last Content-Disposition field.
func (p *Part) contentDisposition() (string, paramList) {
	var value []byte
	for f := range Fields(p.fields) {
		if f.HasName("Content-Disposition") {
			value = f.Value
		}
	}
	s := newScanner(value)
	return s.readWord(tokenSpecials), s.readParams()
}

func (p *Part) appendDisposition(dst []byte) []byte {
	disposition, list := p.contentDisposition()
	if disposition == "" {
		return append(dst, "NIL"...)
	}
	dst = appendIMAPString(append(dst, '('), disposition)
	return append(appendParams(append(dst, ' '), list), ')')
}

func (p *Part) appendLanguages(dst []byte) []byte {
	s := newScanner(lookupField(p.fields, "Content-Language"))
	language := s.readWord(atomSpecials)
	if language == "" {
		return append(dst, "NIL"...)
	}
	for dst = append(dst, '('); language != ""; language = s.readWord(atomSpecials) {
		dst = append(appendIMAPString(dst, language), ' ')
		if !s.accept(',') {
			break
		}
	}
	return closeParenList(dst)
}
