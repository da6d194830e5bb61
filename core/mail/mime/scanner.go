package mime

import "strings"

// The characters that end a word, besides spaces and controls.
const (
	atomSpecials    = `()<>[]:;@\,".` // RFC 5322
	dotAtomSpecials = `()<>[]:;@\,"`
	tokenSpecials   = `()<>[]:;@\,"/?=` // RFC 2045
)

// scanner reads the value of a structured field. Each method also skips the spaces and comments behind what
// it read.
type scanner struct {
	rest    string
	comment string // the last one that was skipped
}

func newScanner(value []byte) scanner {
	s := scanner{rest: string(unfold(value))}
	s.advance(0)
	return s
}

// advance skips n bytes, and then spaces and comments.
func (s *scanner) advance(n int) {
	for s.rest = s.rest[n:]; s.rest != ""; {
		switch {
		case isSpace(s.rest[0]):
			s.rest = s.rest[1:]
		case s.at('('):
			s.comment, s.rest = enclosed(s.rest, ')')
		default:
			return
		}
	}
}

// at reports whether a character comes next.
func (s *scanner) at(c byte) bool { return s.rest != "" && s.rest[0] == c }

// accept reads a character if it comes next.
func (s *scanner) accept(c byte) bool {
	if !s.at(c) {
		return false
	}
	s.advance(1)
	return true
}

// word reads up to a space, a control or one of some specials. The word may be empty.
func (s *scanner) word(specials string) string {
	n := 0
	for n < len(s.rest) && s.rest[n] > ' ' && strings.IndexByte(specials, s.rest[n]) < 0 {
		n++
	}
	word := s.rest[:n]
	s.advance(n)
	return word
}

// wordOrQuoted reads a quoted string, or else a word. It reports whether there was either.
func (s *scanner) wordOrQuoted(specials string) (string, bool) {
	if !s.at('"') {
		word := s.word(specials)
		return word, word != ""
	}
	var text string
	text, s.rest = enclosed(s.rest, '"')
	s.advance(0)
	return text, true
}

// enclosed returns the content of the quoted string or comment that a text begins with, and the rest of the
// text. Comments nest. The end of the text closes all.
func enclosed(text string, closing byte) (content, rest string) {
	var out []byte
	for i, depth := 1, 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text):
			i++
		case c == closing:
			if depth--; depth == 0 {
				return string(out), text[i+1:]
			}
		case c == text[0]:
			depth++
		}
		out = append(out, text[i])
	}
	return string(out), ""
}
