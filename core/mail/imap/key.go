package imap

import (
	"fmt"
	"iter"
	"strings"
	"time"

	"granary/core/mail"
	"granary/core/mail/mime"
)

// keysMax is how many keys a SEARCH may have. So it bounds their nesting too.
const keysMax = 2000

// verdict is a truth value of Kleene's logic: AND is the minimum, OR the maximum.
type verdict uint8

const (
	never   verdict = iota
	perhaps         // more of the message must be read
	surely
)

func verdictOf(b bool) verdict {
	if b {
		return surely
	}
	return never
}

// candidate is what a search knows of a message so far.
type candidate struct {
	box   *selection
	index int
	// hasHeader says that header is known.
	hasHeader bool
	header    []byte
	// text is the whole message, and root its structure; nil until it is read.
	text []byte
	root *mime.Part
	// found says which needles the message has, once a key has asked for one of them.
	found [2][]bool
}

func (c *candidate) message() *mail.Message { return c.box.messages.At(c.index) }

// key is a search key (RFC 9051 §6.4.4).
type key func(c *candidate) verdict

// keyParser reads search keys, and notes what they use.
type keyParser struct {
	*parser
	charset  string // of texts
	count    int
	modSeq   bool
	numbered bool // by sequence numbers
	// needles are the texts of the keys BODY, and those of TEXT. One pass over a message looks for all.
	needles [2][]string
}

// searched reads a text to search for, and returns it folded.
func (p *keyParser) searched() string {
	text, _ := mime.FromCharset(p.space().astring(), p.charset) // parseSearch refuses an unknown charset
	if text = mime.Fold(text); len(text) > mime.NeedleMax {
		p.refuse(no("LIMIT", fmt.Sprintf("A text to search for may have %d bytes.", mime.NeedleMax)))
	}
	return text
}

// keys reads one or more keys, all of which a message must match.
func (p *keyParser) keys() key {
	keys := []key{p.key()}
	for len(p.rest) > 1 && p.accept(" ") {
		keys = append(keys, p.key())
	}
	return func(c *candidate) verdict {
		v := surely
		for i := 0; i < len(keys) && v != never; i++ {
			v = min(v, keys[i](c))
		}
		return v
	}
}

func (p *keyParser) key() key {
	if p.count++; p.count > keysMax {
		p.refuse(no("LIMIT", fmt.Sprintf("A SEARCH may have %d keys.", keysMax)))
	}
	switch {
	case p.accept("("):
		defer p.expect(")")
		return p.keys()
	case p.atDigit() || p.at("*") || p.at("$"):
		p.numbered = p.numbered || !p.at("$")
		return inSet(p.set(false))
	}
	switch word := p.word(); word {
	case "NOT":
		p.space()
		return not(p.key())
	case "OR":
		p.space()
		a := p.key()
		p.space()
		return or(a, p.key())
	case "UID":
		return inSet(p.space().set(true))
	case "BCC", "CC", "FROM", "SUBJECT", "TO":
		return inField(word, p.searched())
	case "HEADER":
		return inField(p.space().astring(), p.searched())
	case "BODY":
		return p.inText(0, p.searched())
	case "TEXT":
		return p.inText(1, p.searched())
	case "SENTBEFORE", "SENTON", "SENTSINCE":
		return sent(p.day(strings.TrimPrefix(word, "SENT")))
	default:
		test := p.attributeKey(word)
		return func(c *candidate) verdict { return verdictOf(test(c.message())) }
	}
}

// attributeKey reads the arguments of a key that needs only what a view has.
func (p *keyParser) attributeKey(word string) func(*mail.Message) bool {
	switch word {
	case "ALL", "OLD", "NEW", "RECENT": // No message has \Recent.
		return func(*mail.Message) bool { return word == "ALL" || word == "OLD" }
	case "BEFORE", "ON", "SINCE":
		test := p.day(word)
		return func(m *mail.Message) bool { return test(m.Date()) }
	case "LARGER":
		n := p.space().number(63)
		return func(m *mail.Message) bool { return uint64(m.Size) > n }
	case "SMALLER":
		n := p.space().number(63)
		return func(m *mail.Message) bool { return uint64(m.Size) < n }
	case "MODSEQ":
		if p.space().at(`"`) { // The name and the type of a flag. All flags of a message share one ModSeq.
			p.string()
			p.space().word()
			p.space()
		}
		n := p.number(63)
		p.modSeq = true
		return func(m *mail.Message) bool { return m.ModSeq >= n }
	case "EMAILID", "THREADID":
		id := p.space().astring()
		return func(m *mail.Message) bool { return word == "EMAILID" && emailID(m.Blob) == id }
	}
	name, without := strings.CutPrefix(word, "UN")
	flag := `\` + name
	if name == "KEYWORD" {
		flag = p.space().astring()
	} else if !systemFlags.Has(flag) {
		p.unknown("search key", word)
	}
	return func(m *mail.Message) bool { return m.Flags.Has(flag) != without }
}

// day reads the date after BEFORE, ON or SINCE. The test ignores the time of day and the zone.
func (p *keyParser) day(relation string) func(time.Time) bool {
	day := p.space().time(dateLayout)
	return func(t time.Time) bool {
		y, m, d := t.Date()
		order := time.Date(y, m, d, 0, 0, 0, 0, time.UTC).Compare(day)
		return relation == "BEFORE" && order < 0 || relation == "ON" && order == 0 ||
			relation == "SINCE" && order >= 0
	}
}

func not(k key) key { return func(c *candidate) verdict { return surely - k(c) } }

func or(a, b key) key {
	return func(c *candidate) verdict {
		if v := a(c); v != surely {
			return max(v, b(c))
		}
		return surely
	}
}

func inSet(s set) key {
	return func(c *candidate) verdict {
		switch {
		case s.saved:
			return verdictOf(c.box.saved.Has(c.message().UID))
		case s.uid:
			return verdictOf(s.has(c.message().UID, c.box.last(true)))
		}
		return verdictOf(s.has(mail.UID(c.index+1), c.box.last(false)))
	}
}

// sent tests the field Date. Without one, a message is older than all others.
func sent(test func(time.Time) bool) key {
	return func(c *candidate) verdict {
		if !c.hasHeader {
			return perhaps
		}
		t, _ := mime.SentDate(c.header)
		return verdictOf(test(t))
	}
}

func inField(name, text string) key {
	return func(c *candidate) verdict {
		if !c.hasHeader {
			return perhaps
		}
		for field := range mime.Fields(c.header) {
			if !field.Is(name) {
				continue
			}
			for piece := range mime.Folded(field.Text()) {
				if strings.Contains(piece, text) {
					return surely
				}
			}
		}
		return never
	}
}

// inText returns the key for a text of one of the two kinds of needles.
func (p *keyParser) inText(kind int, text string) key {
	i := len(p.needles[kind])
	p.needles[kind] = append(p.needles[kind], text)
	return func(c *candidate) verdict {
		switch {
		case text == "":
			return surely
		case c.root == nil:
			return perhaps
		case c.found[kind] == nil:
			c.found[kind] = lookFor(p.needles[kind], mime.Texts(c.text, c.root, kind == 1))
		}
		return verdictOf(c.found[kind][i])
	}
}

// lookFor reports for each needle whether one of some texts has it.
func lookFor(needles []string, texts iter.Seq[string]) []bool {
	found := make([]bool, len(needles))
	for text := range texts {
		for piece := range mime.Folded(text) {
			for i, needle := range needles {
				found[i] = found[i] || strings.Contains(piece, needle)
			}
		}
	}
	return found
}
