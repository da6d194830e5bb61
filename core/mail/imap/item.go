package imap

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"granary/core/mail/mime"
)

// itemsMax is the maximum number of data items in a FETCH, and fieldsMax is the maximum number of header
// field names in one item.
const (
	itemsMax  = 100
	fieldsMax = 1000
)

// fetchItem is a message data item requested by FETCH, such as FLAGS or BODY[TEXT].
type fetchItem struct {
	name    string          // as it appears in the response
	section *messageSection // nil unless the item is derived from the message's bytes
}

// viewItems lists the FETCH items that can be answered from the mailbox view, without a summary.
var viewItems = []string{"UID", "FLAGS", "MODSEQ", "INTERNALDATE", "RFC822.SIZE", "EMAILID", "THREADID"}

// fetchMacros maps each FETCH macro to the items that it expands to.
var fetchMacros = map[string]string{
	"FAST": "FLAGS INTERNALDATE RFC822.SIZE",
	"ALL":  "FLAGS INTERNALDATE RFC822.SIZE ENVELOPE",
	"FULL": "FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODY",
}

// sectionForm is the representation in which a message section is returned.
type sectionForm uint8

const (
	formRaw        sectionForm = iota // the unmodified bytes
	formEnvelope                      // ENVELOPE, computed from a header
	formFields                        // HEADER.FIELDS
	formFieldsNot                     // HEADER.FIELDS.NOT
	formBinary                        // BINARY
	formBinarySize                    // BINARY.SIZE
)

// messageSection identifies a part of a message in a FETCH item (RFC 9051 §6.4.5).
type messageSection struct {
	path      []int
	specifier mime.Specifier
	form      sectionForm
	fields    []string
	// offset and n select a partial range of the result.
	offset, n int64
	marksSeen bool
}

// readFetchItems parses the data items of a FETCH command.
func (p *parser) readFetchItems() (items []fetchItem) {
	count := 0
	read := func() {
		for _, it := range p.readFetchItem() {
			if i := slices.IndexFunc(items, func(o fetchItem) bool { return o.name == it.name }); i < 0 ||
				(it.section != nil && it.section.form != formEnvelope) {
				items = append(items, it)
			}
		}
		count++
		if count > itemsMax {
			p.fail(statusNo("LIMIT", fmt.Sprintf("FETCH accepts at most %d items.", itemsMax)))
		}
	}

	if p.hasPrefix("(") {
		p.readList(read)
	} else {
		read()
	}
	if len(items) == 0 {
		p.fail(statusBad("FETCH requires at least one item."))
	}
	return items
}

// readFetchItem parses one FETCH data item, or a macro that expands to several.
func (p *parser) readFetchItem() (items []fetchItem) {
	name := strings.ToUpper(p.readWhile("an item", func(c byte) bool { return isAtomChar(c) && c != '[' }))
	switch {
	case p.accept("["):
		return []fetchItem{p.readSectionItem(name)}
	case fetchMacros[name] != "":
		name = fetchMacros[name]
	case name == "PREVIEW": // previews are precomputed, so LAZY has no effect (RFC 8970)
		p.accept(" (LAZY)")
	}

	for name := range strings.FieldsSeq(name) {
		it, all := fetchItem{name: name}, int64(math.MaxInt64)
		switch name {
		case "ENVELOPE":
			it.section = &messageSection{specifier: mime.SectionHeader, form: formEnvelope}
		case "RFC822":
			it.section = &messageSection{n: all, marksSeen: true}
		case "RFC822.HEADER":
			it.section = &messageSection{specifier: mime.SectionHeader, n: all}
		case "RFC822.TEXT":
			it.section = &messageSection{specifier: mime.SectionText, n: all, marksSeen: true}
		case "BODY", "BODYSTRUCTURE", "PREVIEW":
		default:
			if !slices.Contains(viewItems, name) {
				p.failUnknown("item", name)
			}
		}
		items = append(items, it)
	}
	return items
}

// readSectionItem parses the rest of an item such as BODY.PEEK[1.TEXT]<0.100>, after the opening bracket.
func (p *parser) readSectionItem(name string) fetchItem {
	base, peek := strings.CutSuffix(name, ".PEEK")
	c := &messageSection{n: math.MaxInt64, marksSeen: !peek}
	switch {
	case base == "BINARY":
		c.form = formBinary
	case name == "BINARY.SIZE":
		c.form, c.marksSeen = formBinarySize, false
	case base != "BODY":
		p.failUnknown("item", name)
	}

	var label []string

	// In a section such as 1.2.TEXT, more is set after a dot, which another part number or a specifier must
	// follow.
	more := !p.hasPrefix("]")
	for ; more && p.atDigit(); more = p.accept(".") {
		n := p.readNonZero()
		c.path, label = append(c.path, int(min(n, math.MaxInt32))), append(label, fmt.Sprint(n))
	}

	if more && c.form == formRaw {
		label = append(label, p.readSpecifier(c))
	} else if more {
		p.failExpected("a part number")
	}

	p.expect("]")
	name = base + "[" + strings.Join(label, ".") + "]"

	// The response names only the offset of a partial fetch, without its length (RFC 9051, section 7.5.2).
	if c.form != formBinarySize && p.accept("<") {
		c.offset = int64(p.readNumber(63))
		p.expect(".")
		c.n = int64(p.readNumber(63))
		if c.n == 0 {
			p.fail(statusBad("Expected a length greater than 0."))
		}
		p.expect(">")
		name += fmt.Sprintf("<%d>", c.offset)
	}
	return fetchItem{name, c}
}

// readSpecifier parses the section text that follows the part numbers, such as HEADER.FIELDS (TO), and
// returns its spelling for the response.
func (p *parser) readSpecifier(c *messageSection) string {
	word := p.readWord()
	switch c.specifier = mime.SectionHeader; {
	case word == "HEADER":
	case word == "TEXT":
		c.specifier = mime.SectionText
	case word == "MIME" && len(c.path) > 0:
		c.specifier = mime.SectionMIME
	case word == "HEADER.FIELDS" || word == "HEADER.FIELDS.NOT":
		c.form = formFields
		if word != "HEADER.FIELDS" {
			c.form = formFieldsNot
		}
		var names []string
		p.expectSpace().readList(func() {
			name := strings.ToUpper(p.readAstring())
			c.fields, names = append(c.fields, name), append(names, formatAstring(name, false))
		})
		if len(names) == 0 || len(names) > fieldsMax {
			p.fail(statusBad("%s requires 1 to %d field names.", word, fieldsMax))
		}
		return word + " (" + strings.Join(names, " ") + ")"
	default:
		p.failUnknown("section", word)
	}
	return word
}

// byteRange is a range of n bytes at an offset within a message.
type byteRange struct{ offset, n int64 }

func (r byteRange) end() int64 { return r.offset + r.n }

// clampRange returns the partial range that the client requested, clamped to a result of size bytes.
func (s *messageSection) clampRange(size int64) byteRange {
	offset := min(s.offset, size)
	return byteRange{offset, min(s.n, size-offset)}
}

// sourceRange returns the range of message bytes from which the section is computed. It is empty if the part
// does not exist.
func (s *messageSection) sourceRange(root *mime.Part) byteRange {
	offset, n, ok := root.SectionRange(s.path, s.specifier)
	switch {
	case !ok:
		return byteRange{}
	case s.form == formRaw:
		part := s.clampRange(n)
		return byteRange{offset + part.offset, part.n}
	}
	return byteRange{offset, n}
}
