package mime

import (
	"cmp"
	"strings"
)

// address is an address of an envelope. A group begins with one that has only a mailbox, its name, and ends
// with an empty one (RFC 9051 §7.5.2).
type address struct{ name, route, mailbox, domain string }

// Dovecot's words for what a malformed address lacks. Clients know them. NIL would mean a group.
const (
	noMailbox = "MISSING_MAILBOX"
	noDomain  = "MISSING_DOMAIN"
	malformed = "SYNTAX_ERROR"
)

// addressesMax is the most addresses of one list in an envelope. Each comma can add 45 bytes to the answer.
const addressesMax = 10_000

// appendAddresses appends the addresses of a field, up to the first that no comma follows.
func appendAddresses(list []address, value []byte) []address {
	s := newScanner(value)
	for more := true; more && s.rest != "" && len(list) < addressesMax; more = s.accept(',') {
		start := s
		name := s.phrase()
		if !s.accept(':') {
			s = start
			list = s.appendMailbox(list)
			continue
		}
		list = append(list, address{mailbox: cmp.Or(name, noMailbox)})
		for s.rest != "" && !s.at(';') && len(list) < addressesMax {
			if list = s.appendMailbox(list); !s.accept(',') {
				break
			}
		}
		s.accept(';')
		list = append(list, address{})
	}
	return list
}

// appendMailbox reads `name <local@domain>` or `local@domain (name)`. It appends nothing for an empty
// element.
func (s *scanner) appendMailbox(list []address) []address {
	if s.at(',') {
		return list
	}
	start := *s
	a := address{name: s.phrase()}
	nameOnly := (s.rest == "" || s.at(',')) && (start.at('"') || strings.Contains(a.name, " "))
	if s.accept('<') {
		a.route = s.route()
		if a.mailbox, a.domain = s.localAndDomain(); !s.accept('>') {
			a.domain = malformed
		}
	} else if !nameOnly {
		*s = start
		s.comment = ""
		a.mailbox, a.domain = s.localAndDomain()
		a.name = s.comment
	}
	a.mailbox, a.domain = cmp.Or(a.mailbox, noMailbox), cmp.Or(a.domain, noDomain)
	return append(list, a)
}

// phrase reads words, and joins them by spaces.
func (s *scanner) phrase() string {
	var words []string
	for {
		word, ok := s.wordOrQuoted(dotAtomSpecials)
		if !ok {
			return strings.Join(words, " ")
		}
		words = append(words, word)
	}
}

// route reads an obsolete source route, such as `@a,@b:`.
func (s *scanner) route() string {
	var hops []string
	start := *s
	for s.accept('@') {
		hops = append(hops, "@"+s.domain())
		for s.accept(',') {
		}
	}
	if len(hops) == 0 || !s.accept(':') {
		*s = start
		return ""
	}
	return strings.Join(hops, ",")
}

func (s *scanner) localAndDomain() (local, domain string) {
	if local = s.dotted(); s.accept('@') {
		domain = s.domain()
	}
	return local, domain
}

func (s *scanner) domain() string {
	if !s.at('[') {
		return s.dotted()
	}
	literal, rest := enclosed(s.rest, ']')
	s.rest = rest
	s.advance(0)
	return "[" + literal + "]"
}

// dotted reads words with dots between them.
func (s *scanner) dotted() string {
	var words []string
	for more := true; more; more = s.accept('.') {
		word, _ := s.wordOrQuoted(atomSpecials)
		words = append(words, word)
	}
	return strings.Join(words, ".")
}
