package imap

import (
	"bytes"
	"strconv"
	"strings"
	"time"

	"granary/core/mail"
)

// parser parses a command according to the grammar of RFC 9051 §9. After the first error it behaves as if the
// input were exhausted and its methods return zero values, so callers check err only once.
type parser struct {
	rest     []byte
	literals [][]byte
	enabled  extensionSet
	// uid is true if the command has the UID prefix.
	uid bool
	err *statusResponse
}

// fail stops parsing with the given status, unless an error has already been recorded.
func (p *parser) fail(s *statusResponse) {
	if p.err == nil {
		p.err, p.rest = s, nil
	}
}

// failExpected stops parsing with a BAD status that describes the expected input.
func (p *parser) failExpected(description string) {
	switch {
	case p.err != nil:
	case len(p.rest) == 0:
		p.fail(statusBad("Expected %s at the end of the command.", description))
	default:
		p.fail(statusBad("Expected %s at %q.", description, p.rest[:min(len(p.rest), 20)]))
	}
}

// failUnknown stops parsing with a BAD status for an unrecognized word of the given kind.
func (p *parser) failUnknown(kind, word string) { p.fail(statusBad("Unknown %s: %s.", kind, word)) }

// hasPrefix reports whether the remaining input starts with text, ignoring case.
func (p *parser) hasPrefix(text string) bool {
	return len(p.rest) >= len(text) && strings.EqualFold(string(p.rest[:len(text)]), text)
}

// accept consumes text if the input starts with it, and reports whether it did.
func (p *parser) accept(text string) bool {
	ok := p.hasPrefix(text)
	if ok {
		p.rest = p.rest[len(text):]
	}
	return ok
}

// expect consumes text, and fails if the input does not start with it.
func (p *parser) expect(text string) {
	if !p.accept(text) {
		p.failExpected(strconv.Quote(text))
	}
}

// expectSpace consumes a mandatory space. It returns p so that reading the next argument can be chained.
func (p *parser) expectSpace() *parser {
	p.expect(" ")
	return p
}

// readWhile consumes one or more bytes that satisfy the predicate.
func (p *parser) readWhile(description string, is func(byte) bool) string {
	n := 0
	for n < len(p.rest) && is(p.rest[n]) {
		n++
	}
	if n == 0 {
		p.failExpected(description)
		return ""
	}
	text := string(p.rest[:n])
	p.rest = p.rest[n:]
	return text
}

func isDigit(c byte) bool    { return '0' <= c && c <= '9' }
func isAtomChar(c byte) bool { return ' ' < c && c <= '~' && strings.IndexByte(`(){%*"\]`, c) < 0 }

// isAstringChar reports whether c may appear in an unquoted astring. It also accepts UTF-8, which some clients
// send unquoted.
func isAstringChar(c byte) bool { return isAtomChar(c) || c == ']' || c >= 0x80 }

func (p *parser) atDigit() bool { return len(p.rest) > 0 && isDigit(p.rest[0]) }

// tagMax is the maximum length of a tag. It is small because the tag may be parsed again for every literal.
const tagMax = 256

func (p *parser) readTag() string {
	tag := p.readWhile("a tag", func(c byte) bool { return (c != '+' && isAtomChar(c)) || c == ']' })
	if len(tag) > tagMax {
		p.fail(statusBad("A tag can be at most %d bytes long.", tagMax))
	}
	return tag
}

// readWord parses an atom and returns it in upper case.
func (p *parser) readWord() string { return strings.ToUpper(p.readWhile("a word", isAtomChar)) }

// readNumber parses an unsigned number that fits in the given number of bits.
func (p *parser) readNumber(bits int) uint64 {
	digits := p.readWhile("a number", isDigit)
	n, err := strconv.ParseUint(digits, 10, bits)
	if err != nil {
		p.fail(statusBad("The number %s is too large.", digits))
		return 0
	}
	return n
}

// readNonZero parses an nz-number, from 1 to 2^32-1.
func (p *parser) readNonZero() uint32 {
	n := p.readNumber(32)
	if n == 0 {
		p.fail(statusBad("Expected a number greater than 0."))
	}
	return uint32(n)
}

// readLiteral parses a literal. The result aliases the request's memory.
func (p *parser) readLiteral() []byte {
	p.expect("{")
	p.readNumber(63)
	p.accept("+")
	p.expect("}\n")
	if p.err != nil {
		return nil
	}
	literal := p.literals[0]
	p.literals = p.literals[1:]
	return literal
}

// readString parses a quoted string or a literal.
func (p *parser) readString() string {
	var text []byte
	if p.hasPrefix("{") {
		text = p.readLiteral()
	} else {
		for p.expect(`"`); p.err == nil && !p.accept(`"`); {
			p.accept(`\`)
			if len(p.rest) == 0 || p.hasPrefix("\n") || p.hasPrefix("\r") {
				p.failExpected("the end of a string")
				break
			}
			text, p.rest = append(text, p.rest[0]), p.rest[1:]
		}
	}
	if bytes.IndexByte(text, 0) >= 0 {
		p.fail(statusBad("A string must not contain a NUL byte."))
	}
	return string(text)
}

// readAstring parses a string or an atom.
func (p *parser) readAstring() string {
	if p.hasPrefix(`"`) || p.hasPrefix("{") {
		return p.readString()
	}
	return p.readWhile("a string", isAstringChar)
}

// readList parses a parenthesized list, calling item to parse each element.
func (p *parser) readList(item func()) {
	p.expect("(")
	if p.err != nil || p.accept(")") {
		return
	}
	for item(); p.accept(" "); {
		item()
	}
	p.expect(")")
}

// readOptionsIfAny parses an optional list of options that is preceded by a space. It calls option with the
// first word of each element. option must parse the rest of the element, or return false if the word is
// unknown.
func (p *parser) readOptionsIfAny(option func(name string) bool) {
	if p.hasPrefix(" (") {
		p.expectSpace().readOptions(option)
	}
}

// readOptions is like readOptionsIfAny, but the list is mandatory and has no leading space.
func (p *parser) readOptions(option func(name string) bool) {
	p.readList(func() {
		if name := p.readWord(); !option(name) {
			p.failUnknown("option", name)
		}
	})
}

// readFlags parses a flag list, with or without parentheses.
func (p *parser) readFlags() mail.Flags {
	var names []string
	flag := func() {
		name := ""
		if p.accept(`\`) {
			name = `\`
		}
		name += p.readWhile("a flag", isAtomChar)
		if name[:min(1, len(name))] == `\` && !systemFlags.Has(name) {
			p.failUnknown("flag", name)
		}
		names = append(names, name)
	}

	if p.hasPrefix("(") {
		p.readList(flag)
	} else {
		for flag(); p.accept(" "); {
			flag()
		}
	}
	return mail.FlagsOf(names...)
}

// Layouts of the IMAP date and date-time formats.
const (
	dateLayout     = "2-Jan-2006"
	dateTimeLayout = "02-Jan-2006 15:04:05 -0700"
)

// readDate parses a date in the given layout. The day may have one or two digits.
func (p *parser) readDate(layout string) time.Time {
	text := p.readAstring()
	t, err := time.ParseInLocation(strings.TrimPrefix(layout, "0"), strings.TrimPrefix(text, " "), time.UTC)
	if err != nil {
		p.fail(statusBad("The date %q is not of the form %q.", text, layout))
	}
	return t
}
