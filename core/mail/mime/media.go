package mime

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// media is the value of Content-Type.
type media struct {
	main, sub string
	params    params
	declared  bool // the part has the field
}

// media returns the type of a part. Without a valid one it is text/plain (RFC 2045 §5.2).
func (p *Part) media() media {
	value := lookup(p.fields, "Content-Type")
	s := newScanner(value)
	m := media{main: s.word(tokenSpecials), declared: value != nil}
	if s.accept('/') {
		m.sub = s.word(tokenSpecials)
	}
	if m.main == "" || m.sub == "" {
		m.main, m.sub = "text", "plain"
	}
	m.params = s.params()
	return m
}

// is reports whether the type is main/sub, in any case. An empty sub matches all.
func (m media) is(main, sub string) bool {
	return equalFold(m.main, main) && (sub == "" || equalFold(m.sub, sub))
}

// equalFold reports whether a text is an ASCII word, in any case.
func equalFold(text, word string) bool {
	return len(text) == len(word) && strings.EqualFold(text, word)
}

// encoding returns the transfer encoding of a part.
func (p *Part) encoding() string {
	s := newScanner(lookup(p.fields, "Content-Transfer-Encoding"))
	if word := s.word(tokenSpecials); word != "" && s.rest == "" {
		return word
	}
	return "7bit"
}

// param is a parameter of Content-Type or Content-Disposition. A name that ends in * has an extended value:
// a charset, a language, and text with percent escapes (RFC 2231).
type param struct{ name, value string }

type params []param

func (list params) get(name string) (string, bool) {
	for _, p := range list {
		if equalFold(p.name, name) {
			return p.value, true
		}
	}
	return "", false
}

// params reads parameters up to the end of the value. It skips malformed ones.
func (s *scanner) params() params {
	var list params
	for {
		semicolon := strings.IndexByte(s.rest, ';')
		if semicolon < 0 {
			return joinContinuations(list)
		}
		s.advance(semicolon + 1)
		name := s.word(tokenSpecials)
		if name == "" || !s.accept('=') {
			continue
		}
		// Mailers leave out the quotes around values such as ----=_Part_1 and =?utf-8?q?name?=.
		value, _ := s.wordOrQuoted(`;("`)
		list = append(list, param{name, value})
	}
}

// continuation is a piece of a long parameter: name*, or name*0, name*1* and so on (RFC 2231 §3).
type continuation struct {
	param
	base     string
	index    int
	extended bool
}

// joinContinuations returns the plain parameters, and then the long ones by name, each in one piece.
func joinContinuations(list params) params {
	var pieces []continuation
	list = slices.DeleteFunc(list, func(p param) bool {
		base, number, ok := strings.Cut(p.name, "*")
		if !ok {
			return false
		}
		extended := strings.HasSuffix(p.name, "*")
		index, err := strconv.ParseUint(cmp.Or(strings.TrimSuffix(number, "*"), "0"), 10, 16)
		if err == nil {
			pieces = append(pieces, continuation{p, base, int(index), extended})
		}
		return err == nil
	})
	slices.SortStableFunc(pieces, func(a, b continuation) int {
		return cmp.Or(cmp.Compare(a.base, b.base), cmp.Compare(a.index, b.index))
	})
	for len(pieces) > 0 {
		n := 1
		for n < len(pieces) && pieces[n].base == pieces[0].base {
			n++
		}
		list, pieces = appendJoined(list, pieces[:n]), pieces[n:]
	}
	return list
}

// appendJoined appends the sorted pieces of one parameter: as one, or as they are if a number is missing.
func appendJoined(list params, pieces []continuation) params {
	extended, complete := false, true
	for i, p := range pieces {
		extended, complete = extended || p.extended, complete && p.index == i
	}
	if !complete {
		for _, p := range pieces {
			list = append(list, p.param)
		}
		return list
	}
	name, value := pieces[0].base, []byte(nil)
	if extended {
		if name += "*"; !pieces[0].extended {
			value = []byte("''")
		}
	}
	for _, p := range pieces {
		if extended && !p.extended {
			p.value = strings.ReplaceAll(p.value, "%", "%25")
		}
		value = append(value, p.value...)
	}
	return append(list, param{name, string(value)})
}
