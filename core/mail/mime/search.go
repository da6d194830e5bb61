package mime

import (
	"iter"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Fold returns a text in the form that SEARCH compares: without case, and decomposed (RFC 5051). Fold both
// needle and haystack.
func Fold(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return strings.ToUpper(text)
	}
	return strings.ToTitle(norm.NFKD.String(text))
}

// NeedleMax is the length of the longest folded text that is found in the pieces of Folded, in bytes.
const NeedleMax = 4 << 10

// foldStep is about how many bytes are folded at a time. Each can become eleven.
const foldStep = 64 << 10

// Folded yields Fold of a text of UTF-8 in pieces, at least one. They overlap by NeedleMax bytes.
func Folded(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for rest, piece := text, ""; ; {
			n := min(len(rest), foldStep)
			for n < len(rest) && !utf8.RuneStart(rest[n]) {
				n++
			}
			n += norm.NFKD.NextBoundaryInString(rest[n:], true) // Accents stay with their letter.
			piece, rest = piece[max(0, len(piece)-NeedleMax):]+Fold(rest[:n]), rest[n:]
			if !yield(piece) || rest == "" {
				return
			}
		}
	}
}

// Texts yields what SEARCH BODY looks at, as UTF-8: the decoded body of each part that is text. With headers
// it also yields each field of the message and of its parts, as "Name: value": SEARCH TEXT. Root must be the
// result of Parse for the message.
func Texts(message []byte, root *Part, headers bool) iter.Seq[string] {
	return func(yield func(string) bool) { root.texts(message, headers, yield) }
}

func (p *Part) texts(message []byte, headers bool, yield func(string) bool) bool {
	if headers {
		for f := range Fields(message[p.Header:p.Body]) {
			if !yield(toUTF8(f.Name, "") + ": " + f.Text()) {
				return false
			}
		}
	}
	for _, child := range p.Parts {
		if !child.texts(message, headers, yield) {
			return false
		}
	}
	m := p.media()
	if len(p.Parts) == 0 && (m.is("text", "") || m.is("message", "") || m.is("multipart", "")) {
		return yield(p.text(message[p.Body:p.End]))
	}
	return true
}

// text returns the body of a part as UTF-8. A body in an unknown transfer encoding is taken as it is.
func (p *Part) text(body []byte) string {
	body, _ = p.decode(body)
	charset, _ := p.media().params.get("charset")
	return toUTF8(body, charset)
}

// SentDate returns the time of the field Date, in its zone. It returns false if that is missing or no date.
// It reads the obsolete forms too (RFC 5322 §4.3). An unknown zone is UTC.
func SentDate(header []byte) (time.Time, bool) {
	s := newScanner(lookup(header, "Date"))
	if s.rest != "" && s.rest[0] > '9' { // the day of the week
		s.word(atomSpecials)
		s.accept(',')
	}
	day, name, year := s.number(), s.word(atomSpecials), s.number()
	month, err := time.Parse("Jan", name[:min(len(name), 3)])
	var clock [3]int
	for i, more := 0, true; more && i < len(clock); i, more = i+1, s.accept(':') || s.accept('.') {
		clock[i] = s.number()
	}
	if err != nil || min(year, clock[0], clock[1], clock[2]) < 0 || clock[1] > 59 || clock[2] > 60 {
		return time.Time{}, false
	}
	if year < 50 {
		year += 2000
	} else if year < 1000 {
		year += 1900
	}
	zone := time.FixedZone("", zoneOffset(s.word(atomSpecials)))
	t := time.Date(year, month.Month(), day, clock[0], clock[1], min(clock[2], 59), 0, zone)
	if t.Day() != day || t.Hour() != clock[0] {
		return time.Time{}, false
	}
	return t, true
}

// number reads a word of up to four digits. It returns -1 for any other.
func (s *scanner) number() int {
	n, err := strconv.ParseUint(s.word(atomSpecials), 10, 16)
	if err != nil || n > 9999 {
		return -1
	}
	return int(n)
}

// zoneHours are the offsets of the zones that RFC 5322 names.
var zoneHours = map[string]int{
	"EDT": -4, "EST": -5, "CDT": -5, "CST": -6, "MDT": -6, "MST": -7, "PDT": -7, "PST": -8,
}

// zoneOffset returns the seconds that a zone is east of UTC.
func zoneOffset(zone string) int {
	if n, err := strconv.Atoi(zone); err == nil && len(zone) == len("+0100") {
		return n/100*3600 + n%100*60
	}
	return zoneHours[strings.ToUpper(zone)] * 3600
}
