package imap

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"granary/core/mail/mime"
)

// itemsMax is how many items a FETCH may have; fieldsMax how many header fields an item may name.
const (
	itemsMax  = 100
	fieldsMax = 1000
)

// item is something that FETCH tells of each message.
type item struct {
	name    string   // as in the response
	section *section // nil if the item is no piece of the message
}

// inView are the items that need no summary.
var inView = []string{"UID", "FLAGS", "MODSEQ", "INTERNALDATE", "RFC822.SIZE", "EMAILID", "THREADID"}

// macros stand for several items.
var macros = map[string]string{
	"FAST": "FLAGS INTERNALDATE RFC822.SIZE",
	"ALL":  "FLAGS INTERNALDATE RFC822.SIZE ENVELOPE",
	"FULL": "FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODY",
}

// form is what is sent of a section.
type form uint8

const (
	raw          form = iota // its bytes
	envelope                 // ENVELOPE, of a header
	withFields               // HEADER.FIELDS
	otherFields              // HEADER.FIELDS.NOT
	decoded                  // BINARY
	decodedCount             // BINARY.SIZE
)

// section names a piece of a message (RFC 9051 §6.4.5).
type section struct {
	path      []int
	specifier mime.Specifier
	form      form
	fields    []string
	// offset and n choose bytes of the result.
	offset, n int64
	marksSeen bool
}

// items reads the items of a FETCH.
func (p *parser) items() (items []item) {
	count := 0
	read := func() {
		for _, it := range p.item() {
			if i := slices.IndexFunc(items, func(o item) bool { return o.name == it.name }); i < 0 ||
				it.section != nil && it.section.form != envelope {
				items = append(items, it)
			}
		}
		if count++; count > itemsMax {
			p.refuse(no("LIMIT", fmt.Sprintf("A FETCH may have %d items.", itemsMax)))
		}
	}
	if p.at("(") {
		p.list(read)
	} else {
		read()
	}
	if len(items) == 0 {
		p.refuse(bad("FETCH needs an item."))
	}
	return items
}

// item reads an item or a macro.
func (p *parser) item() (items []item) {
	name := strings.ToUpper(p.span("an item", func(c byte) bool { return isAtom(c) && c != '[' }))
	switch {
	case p.accept("["):
		return []item{p.sectionItem(name)}
	case macros[name] != "":
		name = macros[name]
	case name == "PREVIEW": // Every summary has its preview, so LAZY changes nothing (RFC 8970).
		p.accept(" (LAZY)")
	}
	for name := range strings.FieldsSeq(name) {
		it, all := item{name: name}, int64(math.MaxInt64)
		switch name {
		case "ENVELOPE":
			it.section = &section{specifier: mime.Header, form: envelope}
		case "RFC822":
			it.section = &section{n: all, marksSeen: true}
		case "RFC822.HEADER":
			it.section = &section{specifier: mime.Header, n: all}
		case "RFC822.TEXT":
			it.section = &section{specifier: mime.Text, n: all, marksSeen: true}
		case "BODY", "BODYSTRUCTURE", "PREVIEW":
		default:
			if !slices.Contains(inView, name) {
				p.unknown("item", name)
			}
		}
		items = append(items, it)
	}
	return items
}

// sectionItem reads an item such as BODY.PEEK[1.TEXT]<0.100>, from after the bracket.
func (p *parser) sectionItem(name string) item {
	base, peek := strings.CutSuffix(name, ".PEEK")
	c := &section{n: math.MaxInt64, marksSeen: !peek}
	switch {
	case base == "BINARY":
		c.form = decoded
	case name == "BINARY.SIZE":
		c.form, c.marksSeen = decodedCount, false
	case base != "BODY":
		p.unknown("item", name)
	}
	var label []string
	more := !p.at("]")
	for ; more && p.atDigit(); more = p.accept(".") {
		n := p.positive()
		c.path, label = append(c.path, int(min(n, math.MaxInt32))), append(label, fmt.Sprint(n))
	}
	if more && c.form == raw {
		label = append(label, p.specifier(c))
	} else if more {
		p.expected("the number of a part")
	}
	p.expect("]")
	name = base + "[" + strings.Join(label, ".") + "]"
	if c.form != decodedCount && p.accept("<") {
		c.offset = int64(p.number(63))
		p.expect(".")
		if c.n = int64(p.number(63)); c.n == 0 {
			p.refuse(bad("Expected a length above 0."))
		}
		p.expect(">")
		name += fmt.Sprintf("<%d>", c.offset)
	}
	return item{name, c}
}

// specifier reads what follows the part numbers of a section, and returns it as the response has it.
func (p *parser) specifier(c *section) string {
	word := p.word()
	switch c.specifier = mime.Header; {
	case word == "HEADER":
	case word == "TEXT":
		c.specifier = mime.Text
	case word == "MIME" && len(c.path) > 0:
		c.specifier = mime.MIME
	case word == "HEADER.FIELDS" || word == "HEADER.FIELDS.NOT":
		if c.form = withFields; word != "HEADER.FIELDS" {
			c.form = otherFields
		}
		var names []string
		p.space().list(func() {
			name := strings.ToUpper(p.astring())
			c.fields, names = append(c.fields, name), append(names, astring(name, false))
		})
		if len(names) == 0 || len(names) > fieldsMax {
			p.refuse(bad("%s takes 1 to %d names.", word, fieldsMax))
		}
		return word + " (" + strings.Join(names, " ") + ")"
	default:
		p.unknown("section", word)
	}
	return word
}

// extent is a range of the bytes of a message.
type extent struct{ offset, n int64 }

func (e extent) end() int64 { return e.offset + e.n }

// cut returns the range that the client wants of a result with some bytes.
func (c *section) cut(size int64) extent {
	offset := min(c.offset, size)
	return extent{offset, min(c.n, size-offset)}
}

// source returns the bytes of a message that the section is made from; none if there is no such part.
func (c *section) source(root *mime.Part) extent {
	offset, n, ok := root.Section(c.path, c.specifier)
	switch {
	case !ok:
		return extent{}
	case c.form == raw:
		part := c.cut(n)
		return extent{offset + part.offset, part.n}
	}
	return extent{offset, n}
}
