package mime

import "strings"

// Special characters that end a word, in addition to spaces and control characters.
const (
	atomSpecials    = `()<>[]:;@\,".` // RFC 5322
	dotAtomSpecials = `()<>[]:;@\,"`
	tokenSpecials   = `()<>[]:;@\,"/?=` // RFC 2045
)

// scanner tokenizes the value of a structured header field. Its methods skip any white space and comments
// that follow the token they consume.
type scanner struct {
	rest    string
	comment string // the most recently skipped comment
}

func newScanner(value []byte) scanner {
	s := scanner{rest: string(unfoldValue(value))}
	s.advance(0)
	return s
}

// advance consumes n bytes and any white space and comments that follow.
func (s *scanner) advance(n int) {
	for s.rest = s.rest[n:]; s.rest != ""; {
		switch {
		case isSpace(s.rest[0]):
			s.rest = s.rest[1:]
		case s.nextIs('('):
			s.comment, s.rest = cutQuotedOrComment(s.rest, ')')
		default:
			return
		}
	}
}

// nextIs reports whether the next character is c.
func (s *scanner) nextIs(c byte) bool { return s.rest != "" && s.rest[0] == c }

// accept consumes the next character if it is c, and reports whether it did.
func (s *scanner) accept(c byte) bool {
	if !s.nextIs(c) {
		return false
	}
	s.advance(1)
	return true
}

// readWord consumes characters up to a space, a control character or one of specials. The result may be
// empty.
func (s *scanner) readWord(specials string) string {
	n := 0
	for n < len(s.rest) && s.rest[n] > ' ' && strings.IndexByte(specials, s.rest[n]) < 0 {
		n++
	}
	word := s.rest[:n]
	s.advance(n)
	return word
}

// readWordOrQuoted consumes a quoted string or a word, and reports whether it found either.
func (s *scanner) readWordOrQuoted(specials string) (string, bool) {
	if !s.nextIs('"') {
		word := s.readWord(specials)
		return word, word != ""
	}
	var text string
	text, s.rest = cutQuotedOrComment(s.rest, '"')
	s.advance(0)
	return text, true
}

// cutQuotedOrComment splits text, which must start with a quoted string or a comment, into the unescaped content and
// the remainder. Comments may nest. If the closing character is missing, the content extends to the end of
// text.
func cutQuotedOrComment(text string, closing byte) (content, rest string) {
	var out []byte
	for i, depth := 1, 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text):
			i++
		case c == closing:
			depth--
			if depth == 0 {
				return string(out), text[i+1:]
			}
		case c == text[0]:
			depth++
		}
		out = append(out, text[i])
	}
	return string(out), ""
}
