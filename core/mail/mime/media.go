package mime

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// mediaType is a parsed Content-Type value.
type mediaType struct {
	main, sub string
	params    paramList
	declared  bool // the part has a Content-Type field
}

// contentType returns the part's media type. A missing or invalid type defaults to text/plain (RFC 2045
// §5.2).
func (p *Part) contentType() mediaType {
	value := lookupField(p.fields, "Content-Type")
	s := newScanner(value)
	m := mediaType{main: s.readWord(tokenSpecials), declared: value != nil}
	if s.accept('/') {
		m.sub = s.readWord(tokenSpecials)
	}
	if m.main == "" || m.sub == "" {
		m.main, m.sub = "text", "plain"
	}
	m.params = s.readParams()
	return m
}

// matchesType reports whether the media type is main/sub, ignoring case. An empty sub matches any subtype.
func (m mediaType) matchesType(main, sub string) bool {
	return equalFold(m.main, main) && (sub == "" || equalFold(m.sub, sub))
}

// equalFold reports whether text equals an ASCII word, ignoring ASCII case only.
func equalFold(text, word string) bool {
	return len(text) == len(word) && strings.EqualFold(text, word)
}

// transferEncoding returns the part's Content-Transfer-Encoding, which defaults to 7bit.
func (p *Part) transferEncoding() string {
	s := newScanner(lookupField(p.fields, "Content-Transfer-Encoding"))
	if word := s.readWord(tokenSpecials); word != "" && s.rest == "" {
		return word
	}
	return "7bit"
}

// param is a parameter of Content-Type or Content-Disposition. If the name ends in *, the value is in
// extended form: a charset, a language and percent-encoded text (RFC 2231).
type param struct{ name, value string }

type paramList []param

func (list paramList) get(name string) (string, bool) {
	for _, p := range list {
		if equalFold(p.name, name) {
			return p.value, true
		}
	}
	return "", false
}

// readParams parses the parameters in the rest of the value, skipping malformed parameters.
func (s *scanner) readParams() paramList {
	var list paramList
	for {
		semicolon := strings.IndexByte(s.rest, ';')
		if semicolon < 0 {
			return joinContinuations(list)
		}
		s.advance(semicolon + 1)
		name := s.readWord(tokenSpecials)
		if name == "" || !s.accept('=') {
			continue
		}
		// Some mailers omit the quotes around values such as ----=_Part_1 and =?utf-8?q?name?=.
		value, _ := s.readWordOrQuoted(`;("`)
		list = append(list, param{name, value})
	}
}

// paramSegment is one segment of an RFC 2231 §3 parameter, named name*, name*0, name*1* and so on.
type paramSegment struct {
	param
	base     string
	index    int
	extended bool
}

// joinContinuations reassembles continued parameters. It returns the ordinary parameters first, followed by
// the reassembled parameters sorted by name.
func joinContinuations(list paramList) paramList {
	var pieces []paramSegment
	list = slices.DeleteFunc(list, func(p param) bool {
		base, number, ok := strings.Cut(p.name, "*")
		if !ok {
			return false
		}
		extended := strings.HasSuffix(p.name, "*")
		index, err := strconv.ParseUint(cmp.Or(strings.TrimSuffix(number, "*"), "0"), 10, 16)
		if err == nil {
			pieces = append(pieces, paramSegment{p, base, int(index), extended})
		}
		return err == nil
	})

	slices.SortStableFunc(pieces, func(a, b paramSegment) int {
		return cmp.Or(cmp.Compare(a.base, b.base), cmp.Compare(a.index, b.index))
	})
	for len(pieces) > 0 {
		n := 1
		for n < len(pieces) && pieces[n].base == pieces[0].base {
			n++
		}
		list, pieces = appendJoinedParam(list, pieces[:n]), pieces[n:]
	}
	return list
}

// appendJoinedParam appends the sorted segments of one parameter as a single parameter, or unchanged if a segment
// is missing.
func appendJoinedParam(list paramList, pieces []paramSegment) paramList {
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
		name += "*"
		if !pieces[0].extended {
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
