package imap

import (
	"fmt"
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
	// folded has the texts of the body, and those with the headers, once a key has needed them.
	folded [2][]string
}

func (c *candidate) message() *mail.Message { return &c.box.messages[c.index] }

// key is a search key (RFC 9051 §6.4.4).
type key func(c *candidate) verdict

// keyParser reads search keys, and notes what they use.
type keyParser struct {
	*parser
	charset  string // of texts
	count    int
	modSeq   bool
	numbered bool // by sequence numbers
}

// searched reads a text to search for, and returns it in UTF-8.
func (p *keyParser) searched() string {
	text, _ := mime.FromCharset(p.space().astring(), p.charset) // parseSearch refuses an unknown charset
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
	case "BODY", "TEXT":
		return inText(p.searched(), word == "TEXT")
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
	text = mime.Fold(text)
	return func(c *candidate) verdict {
		if !c.hasHeader {
			return perhaps
		}
		for field := range mime.Fields(c.header) {
			if field.Is(name) && strings.Contains(mime.Fold(field.Text()), text) {
				return surely
			}
		}
		return never
	}
}

func inText(text string, headers bool) key {
	text = mime.Fold(text)
	return func(c *candidate) verdict {
		switch {
		case text == "":
			return surely
		case c.root == nil:
			return perhaps
		}
		folded := &c.folded[0]
		if headers {
			folded = &c.folded[1]
		}
		if *folded == nil {
			for piece := range mime.Texts(c.text, c.root, headers) {
				*folded = append(*folded, mime.Fold(piece))
			}
		}
		for _, piece := range *folded {
			if strings.Contains(piece, text) {
				return surely
			}
		}
		return never
	}
}
