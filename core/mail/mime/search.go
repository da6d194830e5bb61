package mime

import (
	"html"
	"iter"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// FoldForSearch returns text in the canonical form that SEARCH compares: case-folded and Unicode-decomposed (RFC
// 5051). Both the search string and the searched text must be folded.
func FoldForSearch(text string) string {
	if !IsASCII(text) {
		return strings.ToTitle(norm.NFKD.String(text))
	}
	folded := []byte(text) // strings.ToUpper takes several times longer, because it branches on each letter
	for i, c := range folded {
		folded[i] = upperASCII[c]
	}
	return string(folded)
}

var upperASCII = func() (upper [256]byte) {
	for c := range rune(utf8.RuneSelf) {
		upper[c] = byte(unicode.ToUpper(c))
	}
	return upper
}()

// NeedleMax is the maximum length in bytes of a folded search string that is guaranteed to be found within
// one chunk from FoldChunks.
const NeedleMax = 4 << 10

// foldChunkSize is the approximate number of bytes folded at a time. Folding can expand each byte to eleven.
const foldChunkSize = 64 << 10

// FoldChunks yields FoldForSearch(text) in one or more chunks that overlap by NeedleMax bytes, so that a
// search string cannot be missed at a boundary. text must be UTF-8.
func FoldChunks(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for rest, piece := text, ""; ; {
			n := min(len(rest), foldChunkSize)
			for n < len(rest) && !utf8.RuneStart(rest[n]) {
				n++
			}
			n += norm.NFKD.NextBoundaryInString(rest[n:], true) // keep combining marks with their base character
			piece, rest = piece[max(0, len(piece)-NeedleMax):]+FoldForSearch(rest[:n]), rest[n:]
			if !yield(piece) || rest == "" {
				return
			}
		}
	}
}

// SearchTexts yields the UTF-8 texts that SEARCH BODY examines: the decoded body of each text part, and HTML
// once more with its character references resolved. If headers is true, as for SEARCH TEXT, it also yields the
// SearchValues of every header field of the message and its parts as "Name: value". root must be the result
// of Parse(message).
func SearchTexts(message []byte, root *Part, headers bool) iter.Seq[string] {
	return func(yield func(string) bool) { root.yieldTexts(message, headers, yield) }
}

func (p *Part) yieldTexts(message []byte, headers bool, yield func(string) bool) bool {
	if headers {
		for f := range Fields(message[p.Header:p.Body]) {
			for _, value := range f.SearchValues() {
				if !yield(toUTF8(f.Name, "") + ": " + value) {
					return false
				}
			}
		}
	}

	for _, child := range p.Parts {
		if !child.yieldTexts(message, headers, yield) {
			return false
		}
	}

	m := p.contentType()
	if len(p.Parts) == 0 && (m.matchesType("text", "") || m.matchesType("message", "") || m.matchesType("multipart",
		"")) {
		text := p.bodyText(message[p.Body:p.End])
		if !yield(text) {
			return false
		}
		if m.matchesType("text", "html") && strings.Contains(text, "&") {
			return yield(html.UnescapeString(text))
		}
	}
	return true
}

// bodyText decodes the part's body to UTF-8. An unknown transfer encoding is left undecoded.
func (p *Part) bodyText(body []byte) string {
	body, _ = p.decodeBody(body)
	charset, _ := p.contentType().params.get("charset")
	return toUTF8(body, charset)
}

// SentDate parses the Date header field, keeping its time zone, and returns false if the field is missing or
// invalid. It accepts the obsolete forms of RFC 5322 §4.3 and treats an unknown time zone as UTC.
func SentDate(header []byte) (time.Time, bool) {
	s := newScanner(lookupField(header, "Date"))
	if s.rest != "" && s.rest[0] > '9' { // skip the day of the week
		s.readWord(atomSpecials)
		s.accept(',')
	}

	day := s.readNumber()
	name := s.readWord(atomSpecials)
	year := s.readNumber()
	month, err := time.Parse("Jan", name[:min(len(name), 3)])
	var clock [3]int
	for i, more := 0, true; more && i < len(clock); i, more = i+1, s.accept(':') || s.accept('.') {
		clock[i] = s.readNumber()
	}
	if err != nil || min(year, clock[0], clock[1], clock[2]) < 0 || clock[1] > 59 || clock[2] > 60 {
		return time.Time{}, false
	}
	if year < 50 {
		year += 2000
	} else if year < 1000 {
		year += 1900
	}

	zone := time.FixedZone("", zoneOffset(s.readWord(atomSpecials)))
	t := time.Date(year, month.Month(), day, clock[0], clock[1], min(clock[2], 59), 0, zone)
	if t.Day() != day || t.Hour() != clock[0] {
		return time.Time{}, false
	}
	return t, true
}

// readNumber consumes a word and returns its value if it is a number up to 9999, and -1 otherwise.
func (s *scanner) readNumber() int {
	n, err := strconv.ParseUint(s.readWord(atomSpecials), 10, 16)
	if err != nil || n > 9999 {
		return -1
	}
	return int(n)
}

// zoneHours maps the time zone abbreviations of RFC 5322 to their UTC offsets in hours.
var zoneHours = map[string]int{
	"EDT": -4,
	"EST": -5,
	"CDT": -5,
	"CST": -6,
	"MDT": -6,
	"MST": -7,
	"PDT": -7,
	"PST": -8,
}

// zoneOffset returns the offset of a numeric or named time zone, in seconds east of UTC.
func zoneOffset(zone string) int {
	if n, err := strconv.Atoi(zone); err == nil && len(zone) == len("+0100") {
		return n/100*3600 + n%100*60
	}
	return zoneHours[strings.ToUpper(zone)] * 3600
}
