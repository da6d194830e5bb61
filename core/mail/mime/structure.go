package mime

import "strconv"

// Format says how a client wants the structure of a message.
type Format struct {
	Extended bool // BODYSTRUCTURE, not BODY
	Rev2     bool // IMAP4rev2 is enabled: message/global is described as message/rfc822 is
}

// AppendStructure appends the value of BODY or BODYSTRUCTURE, with its outer parentheses.
func (p *Part) AppendStructure(dst []byte, f Format) []byte {
	if dst = append(dst, '('); p.kind == multipart {
		dst = p.appendMultipart(dst, f)
	} else {
		dst = p.appendSingle(dst, f)
	}
	if f.Extended {
		dst = p.appendDisposition(append(dst, ' '))
		dst = p.appendLanguages(append(dst, ' '))
		dst = p.appendField(dst, "Content-Location")
	}
	return append(dst, ')')
}

func (p *Part) appendMultipart(dst []byte, f Format) []byte {
	for _, child := range p.Parts {
		dst = child.AppendStructure(dst, f)
	}
	if len(p.Parts) == 0 { // the grammar wants one
		dst = new(Part).AppendStructure(dst, f)
	}
	m := p.media()
	if dst = appendString(append(dst, ' '), m.sub); f.Extended {
		dst = appendParams(append(dst, ' '), m.params)
	}
	return dst
}

func (p *Part) appendSingle(dst []byte, f Format) []byte {
	m := p.media()
	switch {
	case p.kind == opaque:
		m.main, m.sub = "application", "octet-stream"
	case p.kind == enclosing && !m.is("message", "global"):
		m.main, m.sub = "message", "rfc822"
	}
	if _, ok := m.params.get("charset"); !ok && m.is("text", "") {
		m.params = append(m.params, param{"charset", "us-ascii"})
	}
	dst = appendString(dst, m.main)
	dst = appendString(append(dst, ' '), m.sub)
	dst = appendParams(append(dst, ' '), m.params)
	dst = p.appendField(dst, "Content-ID")
	dst = p.appendField(dst, "Content-Description")
	dst = appendString(append(dst, ' '), p.encoding())
	dst = strconv.AppendInt(append(dst, ' '), p.End-p.Body, 10)
	message := p.kind == enclosing && (f.Rev2 || m.is("message", "rfc822"))
	if message {
		dst = AppendEnvelope(append(dst, ' '), p.Parts[0].fields)
		dst = p.Parts[0].AppendStructure(append(dst, ' '), f)
	}
	if message || m.is("text", "") {
		dst = strconv.AppendInt(append(dst, ' '), p.lines, 10)
	}
	if f.Extended {
		dst = p.appendField(dst, "Content-MD5")
	}
	return dst
}

// appendField appends a space and the value of a field.
func (p *Part) appendField(dst []byte, name string) []byte {
	return appendValue(append(dst, ' '), lookup(p.fields, name))
}

func appendParams(dst []byte, list params) []byte {
	if len(list) == 0 {
		return append(dst, "NIL"...)
	}
	dst = append(dst, '(')
	for _, p := range list {
		dst = append(appendString(dst, p.name), ' ')
		dst = append(appendString(dst, p.value), ' ')
	}
	return closeList(dst)
}

// disposition returns the value of the last Content-Disposition.
func (p *Part) disposition() (string, params) {
	var value []byte
	for f := range Fields(p.fields) {
		if f.Is("Content-Disposition") {
			value = f.Value
		}
	}
	s := newScanner(value)
	return s.word(tokenSpecials), s.params()
}

func (p *Part) appendDisposition(dst []byte) []byte {
	disposition, list := p.disposition()
	if disposition == "" {
		return append(dst, "NIL"...)
	}
	dst = appendString(append(dst, '('), disposition)
	return append(appendParams(append(dst, ' '), list), ')')
}

func (p *Part) appendLanguages(dst []byte) []byte {
	s := newScanner(lookup(p.fields, "Content-Language"))
	language := s.word(atomSpecials)
	if language == "" {
		return append(dst, "NIL"...)
	}
	for dst = append(dst, '('); language != ""; language = s.word(atomSpecials) {
		if dst = append(appendString(dst, language), ' '); !s.accept(',') {
			break
		}
	}
	return closeList(dst)
}
