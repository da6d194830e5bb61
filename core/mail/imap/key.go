package imap

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// keysMax is the maximum number of keys in a SEARCH, which also bounds their nesting depth.
const keysMax = 2000

// matchResult is the result of a search key in Kleene's three-valued logic, where AND is the minimum and OR
// is the maximum.
type matchResult uint8

const (
	noMatch   matchResult = iota
	undecided             // more of the message must be loaded to decide
	definiteMatch
)

func matchResultOf(b bool) matchResult {
	if b {
		return definiteMatch
	}
	return noMatch
}

// searchCandidate is a message being tested by SEARCH, with as much of its content as has been loaded.
type searchCandidate struct {
	box   *selectedMailbox
	index int
	// keys are the message's header keys, or empty until they are loaded.
	keys mime.HeaderKeys
	// hasHeader is true once header has been loaded.
	hasHeader bool
	header    []byte
	// text is the complete message and root is its MIME structure. Both are nil until the message is loaded.
	text []byte
	root *mime.Part
	// filter is the message's entry in the search index, or nil.
	filter mime.TextFilter
	// found caches which of searchKeyParser.needles occur in the message. It is computed on first use.
	found [2][]bool
}

func (c *searchCandidate) message() *mail.Message { return c.box.messages.At(c.index) }

// searchKey is a compiled SEARCH criterion (RFC 9051 §6.4.4).
type searchKey func(c *searchCandidate) matchResult

// searchFeatures records the features that the keys of a search use.
type searchFeatures struct {
	usesModSeq     bool // a key tests MODSEQ, so the response must include it
	usesSeqNums    bool // a key refers to sequence numbers
	usesIndex      bool // the search index can rule out one of the search strings
	usesHeaderKeys bool // mime.HeaderKeys can decide a key
}

// searchKeyParser parses search keys and records which features they use.
type searchKeyParser struct {
	*parser
	charset string // charset of the search strings
	count   int
	searchFeatures
	// needles holds the search strings of the BODY keys at index 0 and of the TEXT keys at index 1. One pass
	// over a message searches for all strings of a kind.
	needles [2][]string
}

// readSearchString parses a search string and returns it in case-folded form.
func (p *searchKeyParser) readSearchString() string {
	text, _ := mime.DecodeCharset(p.expectSpace().readAstring(), p.charset) // parseSearch rejects an unknown charset
	text = mime.FoldForSearch(text)
	if len(text) > mime.NeedleMax {
		p.fail(statusNo("LIMIT", fmt.Sprintf("A search string can be at most %d bytes long.", mime.NeedleMax)))
	}
	return text
}

// readSearchKeys parses one or more search keys and returns their conjunction.
func (p *searchKeyParser) readSearchKeys() searchKey {
	keys := []searchKey{p.readSearchKey()}
	for len(p.rest) > 1 && p.accept(" ") {
		keys = append(keys, p.readSearchKey())
	}
	return func(c *searchCandidate) matchResult {
		v := definiteMatch
		for i := 0; i < len(keys) && v != noMatch; i++ {
			v = min(v, keys[i](c))
		}
		return v
	}
}

func (p *searchKeyParser) readSearchKey() searchKey {
	// Keys nest, so this limit also bounds the depth of the recursion.
	p.count++
	if p.count > keysMax {
		p.fail(statusNo("LIMIT", fmt.Sprintf("SEARCH accepts at most %d keys.", keysMax)))
	}

	switch {
	case p.accept("("):
		defer p.expect(")")
		return p.readSearchKeys()
	case p.atDigit() || p.hasPrefix("*") || p.hasPrefix("$"):
		p.usesSeqNums = p.usesSeqNums || !p.hasPrefix("$")
		return sequenceSetKey(p.readSequenceSet(false))
	}

	switch word := p.readWord(); word {
	case "NOT":
		p.expectSpace()
		return notKey(p.readSearchKey())
	case "OR":
		p.expectSpace()
		a := p.readSearchKey()
		p.expectSpace()
		return orKey(a, p.readSearchKey())
	case "UID":
		return sequenceSetKey(p.expectSpace().readSequenceSet(true))
	case "BCC", "CC", "FROM", "SUBJECT", "TO":
		return p.headerFieldKey(word, p.readSearchString())
	case "HEADER":
		return p.headerFieldKey(p.expectSpace().readAstring(), p.readSearchString())
	case "BODY":
		return p.fullTextKey(0, p.readSearchString())
	case "TEXT":
		return p.fullTextKey(1, p.readSearchString())
	case "SENTBEFORE", "SENTON", "SENTSINCE":
		p.usesHeaderKeys = true
		return sentDateKey(p.readDateTest(strings.TrimPrefix(word, "SENT")))
	default:
		test := p.readAttributeKey(word)
		return func(c *searchCandidate) matchResult { return matchResultOf(test(c.message())) }
	}
}

// readAttributeKey parses the arguments of a search key that can be evaluated from the mailbox view alone.
func (p *searchKeyParser) readAttributeKey(word string) func(*mail.Message) bool {
	switch word {
	case "ALL", "OLD", "NEW", "RECENT": // no message has the \Recent flag
		return func(*mail.Message) bool { return word == "ALL" || word == "OLD" }
	case "BEFORE", "ON", "SINCE":
		test := p.readDateTest(word)
		return func(m *mail.Message) bool { return test(m.Date()) }
	case "LARGER":
		n := p.expectSpace().readNumber(63)
		return func(m *mail.Message) bool { return uint64(m.Size) > n }
	case "SMALLER":
		n := p.expectSpace().readNumber(63)
		return func(m *mail.Message) bool { return uint64(m.Size) < n }
	case "MODSEQ":
		if p.expectSpace().hasPrefix(`"`) { // skip the entry name and type; all flags of a message share one ModSeq
			p.readString()
			p.expectSpace().readWord()
			p.expectSpace()
		}
		n := p.readNumber(63)
		p.usesModSeq = true
		return func(m *mail.Message) bool { return m.ModSeq >= n }
	case "EMAILID", "THREADID":
		id := p.expectSpace().readAstring()
		return func(m *mail.Message) bool { return word == "EMAILID" && emailID(m.Blob) == id }
	}

	name, negated := strings.CutPrefix(word, "UN")
	flag := `\` + name
	if name == "KEYWORD" {
		flag = p.expectSpace().readAstring()
	} else if !systemFlags.Has(flag) {
		p.failUnknown("search key", word)
	}
	return func(m *mail.Message) bool { return m.Flags.Has(flag) != negated }
}

// readDateTest parses the date after BEFORE, ON or SINCE. The returned test ignores the time of day and the
// time zone.
func (p *searchKeyParser) readDateTest(relation string) func(time.Time) bool {
	day := p.expectSpace().readDate(dateLayout)
	return func(t time.Time) bool {
		y, m, d := t.Date()
		order := time.Date(y, m, d, 0, 0, 0, 0, time.UTC).Compare(day)
		return (relation == "BEFORE" && order < 0) || (relation == "ON" && order == 0) ||
			(relation == "SINCE" && order >= 0)
	}
}

func notKey(k searchKey) searchKey {
	return func(c *searchCandidate) matchResult { return definiteMatch - k(c) }
}

func orKey(a, b searchKey) searchKey {
	return func(c *searchCandidate) matchResult {
		if v := a(c); v != definiteMatch {
			return max(v, b(c))
		}
		return definiteMatch
	}
}

func sequenceSetKey(s sequenceSet) searchKey {
	return func(c *searchCandidate) matchResult {
		switch {
		case s.saved:
			return matchResultOf(c.box.saved.Has(c.message().UID))
		case s.uid:
			return matchResultOf(s.containsNumber(c.message().UID, c.box.starValue(true)))
		}
		return matchResultOf(s.containsNumber(mail.UID(c.index+1), c.box.starValue(false)))
	}
}

// sentDateKey returns a search key that tests the Date header field. A message without that field counts as
// older than all others.
func sentDateKey(test func(time.Time) bool) searchKey {
	return func(c *searchCandidate) matchResult {
		var t time.Time
		switch {
		case c.hasHeader:
			t, _ = mime.SentDate(c.header)
		case c.keys.IsComplete():
			t, _ = c.keys.SentDate()
		default:
			return undecided
		}
		return matchResultOf(test(t))
	}
}

func (p *searchKeyParser) headerFieldKey(name, text string) searchKey {
	search, isIndexed := mime.NewFieldSearch(name, text)
	p.usesHeaderKeys = p.usesHeaderKeys || isIndexed
	return func(c *searchCandidate) matchResult {
		if isIndexed {
			if found, isDecided := search.Match(c.keys); isDecided {
				return matchResultOf(found)
			}
		}
		if !c.hasHeader {
			return undecided
		}
		for field := range mime.Fields(c.header) {
			if !field.HasName(name) {
				continue
			}
			if findSearchStrings([]string{text}, slices.Values(field.SearchValues()))[0] {
				return definiteMatch
			}
		}
		return noMatch
	}
}

// fullTextKey registers a search string and returns its search key. kind is 0 for BODY and 1 for TEXT.
func (p *searchKeyParser) fullTextKey(kind int, text string) searchKey {
	i := len(p.needles[kind])
	p.needles[kind] = append(p.needles[kind], text)
	p.usesIndex = p.usesIndex || len(text) >= mime.GramSize
	return func(c *searchCandidate) matchResult {
		switch {
		case text == "":
			return definiteMatch
		case c.filter.Excludes(text):
			return noMatch
		case c.root == nil:
			return undecided
		case c.found[kind] == nil:
			c.found[kind] = findSearchStrings(p.needles[kind], mime.SearchTexts(c.text, c.root, kind == 1))
		}
		return matchResultOf(c.found[kind][i])
	}
}

// findSearchStrings reports, for each needle, whether it occurs in any of the texts after case folding.
func findSearchStrings(needles []string, texts iter.Seq[string]) []bool {
	found := make([]bool, len(needles))
	for text := range texts {
		for piece := range mime.FoldChunks(text) {
			for i, needle := range needles {
				found[i] = found[i] || strings.Contains(piece, needle)
			}
		}
	}
	return found
}
