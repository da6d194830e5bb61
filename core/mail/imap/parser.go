package imap

import (
	"bytes"
	"strconv"
	"strings"
	"time"

	"granary/core/mail"
)

// parser reads the grammar of RFC 9051 §9 from a request. After the first error it is at the end of the text,
// and its methods return zero values. So callers check err once.
type parser struct {
	rest     []byte
	literals [][]byte
	enabled  extensions
	// uid says that the command began with UID.
	uid bool
	err *status
}

// refuse ends the parsing with a status, unless it has ended already.
func (p *parser) refuse(s *status) {
	if p.err == nil {
		p.err, p.rest = s, nil
	}
}

// expected ends the parsing, and tells the client what should have come.
func (p *parser) expected(what string) {
	switch {
	case p.err != nil:
	case len(p.rest) == 0:
		p.refuse(bad("Expected %s at the end of the command.", what))
	default:
		p.refuse(bad("Expected %s at %q.", what, p.rest[:min(len(p.rest), 20)]))
	}
}

// unknown ends the parsing at a word that has no meaning.
func (p *parser) unknown(what, word string) { p.refuse(bad("Unknown %s: %s.", what, word)) }

// at reports whether a text comes next, in any case.
func (p *parser) at(text string) bool {
	return len(p.rest) >= len(text) && strings.EqualFold(string(p.rest[:len(text)]), text)
}

// accept skips a text if it comes next.
func (p *parser) accept(text string) bool {
	ok := p.at(text)
	if ok {
		p.rest = p.rest[len(text):]
	}
	return ok
}

// expect skips a text that must come next.
func (p *parser) expect(text string) {
	if !p.accept(text) {
		p.expected(strconv.Quote(text))
	}
}

// space skips a space, and returns p for the argument after it.
func (p *parser) space() *parser {
	p.expect(" ")
	return p
}

// span reads one or more bytes of a kind.
func (p *parser) span(what string, is func(byte) bool) string {
	n := 0
	for n < len(p.rest) && is(p.rest[n]) {
		n++
	}
	if n == 0 {
		p.expected(what)
		return ""
	}
	text := string(p.rest[:n])
	p.rest = p.rest[n:]
	return text
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
func isAtom(c byte) bool  { return ' ' < c && c <= '~' && strings.IndexByte(`(){%*"\]`, c) < 0 }

// isAstring also accepts UTF-8, which some clients send without quotes.
func isAstring(c byte) bool { return isAtom(c) || c == ']' || c >= 0x80 }

func (p *parser) atDigit() bool { return len(p.rest) > 0 && isDigit(p.rest[0]) }

// tagMax is the length of the longest tag. The admission of each literal reads the tag again.
const tagMax = 256

func (p *parser) tag() string {
	tag := p.span("a tag", func(c byte) bool { return c != '+' && isAtom(c) || c == ']' })
	if len(tag) > tagMax {
		p.refuse(bad("A tag may have %d bytes.", tagMax))
	}
	return tag
}

// word reads an atom, and returns it in upper case.
func (p *parser) word() string { return strings.ToUpper(p.span("a word", isAtom)) }

// number reads a number that fits into some bits.
func (p *parser) number(bits int) uint64 {
	digits := p.span("a number", isDigit)
	n, err := strconv.ParseUint(digits, 10, bits)
	if err != nil {
		p.refuse(bad("The number %s is too large.", digits))
		return 0
	}
	return n
}

// positive reads a number from 1 to 2^32-1.
func (p *parser) positive() uint32 {
	n := p.number(32)
	if n == 0 {
		p.refuse(bad("Expected a number above 0."))
	}
	return uint32(n)
}

// literal reads a literal. Its bytes are those of the request.
func (p *parser) literal() []byte {
	p.expect("{")
	p.number(63)
	p.accept("+")
	if p.expect("}\n"); p.err != nil {
		return nil
	}
	literal := p.literals[0]
	p.literals = p.literals[1:]
	return literal
}

// string reads a quoted string or a literal.
func (p *parser) string() string {
	var text []byte
	if p.at("{") {
		text = p.literal()
	} else {
		for p.expect(`"`); p.err == nil && !p.accept(`"`); {
			if p.accept(`\`); len(p.rest) == 0 || p.at("\n") || p.at("\r") {
				p.expected("the end of a string")
				break
			}
			text, p.rest = append(text, p.rest[0]), p.rest[1:]
		}
	}
	if bytes.IndexByte(text, 0) >= 0 {
		p.refuse(bad("A string must not have the byte 0."))
	}
	return string(text)
}

// astring reads a string or an atom.
func (p *parser) astring() string {
	if p.at(`"`) || p.at("{") {
		return p.string()
	}
	return p.span("a string", isAstring)
}

// list reads a list in parentheses, and calls item for each of its elements.
func (p *parser) list(item func()) {
	if p.expect("("); p.err != nil || p.accept(")") {
		return
	}
	for item(); p.accept(" "); {
		item()
	}
	p.expect(")")
}

// options reads a list if one comes next, after a space. It calls option with the word that begins each
// element. That reads the rest of the element, or returns false if it does not know the word.
func (p *parser) options(option func(name string) bool) {
	if p.at(" (") {
		p.space().words(option)
	}
}

// words is options for a list that must come next.
func (p *parser) words(option func(name string) bool) {
	p.list(func() {
		if name := p.word(); !option(name) {
			p.unknown("option", name)
		}
	})
}

// flagsMax is how many flags a list may name.
const flagsMax = 256

// flags reads flags, with or without parentheses.
func (p *parser) flags() mail.Flags {
	var names []string
	flag := func() {
		name := ""
		if p.accept(`\`) {
			name = `\`
		}
		if name += p.span("a flag", isAtom); name[:min(1, len(name))] == `\` && !systemFlags.Has(name) {
			p.unknown("flag", name)
		}
		if names = append(names, name); len(names) > flagsMax {
			p.refuse(no("LIMIT", "The command names too many flags."))
		}
	}
	if p.at("(") {
		p.list(flag)
	} else {
		for flag(); p.accept(" "); {
			flag()
		}
	}
	return mail.FlagsOf(names...)
}

// The forms of dates.
const (
	dateLayout     = "2-Jan-2006"
	dateTimeLayout = "02-Jan-2006 15:04:05 -0700"
)

// time reads a date in a layout. The day may have one digit or two.
func (p *parser) time(layout string) time.Time {
	text := p.astring()
	t, err := time.ParseInLocation(strings.TrimPrefix(layout, "0"), strings.TrimPrefix(text, " "), time.UTC)
	if err != nil {
		p.refuse(bad("The date %q is not of the form %q.", text, layout))
	}
	return t
}
