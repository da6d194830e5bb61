package mime

import (
	"cmp"
	"strings"
)

// envelopeAddress is an address in an IMAP ENVELOPE. A group starts with an entry whose mailbox field holds
// the group name, and ends with an empty entry (RFC 9051 §7.5.2).
type envelopeAddress struct{ name, route, mailbox, domain string }

// Placeholders for the missing parts of a malformed address. They are Dovecot's, which clients recognize. NIL
// cannot be used because it marks a group.
const (
	missingMailbox = "MISSING_MAILBOX"
	missingDomain  = "MISSING_DOMAIN"
	syntaxError    = "SYNTAX_ERROR"
)

// addressesMax is the maximum length of an address list in an envelope. Each comma in the input can add 45
// bytes to the response.
const addressesMax = 10_000

// appendAddresses parses an address list field and appends its addresses to list. Parsing stops at the first
// address that is not followed by a comma.
func appendAddresses(list []envelopeAddress, value []byte) []envelopeAddress {
	s := newScanner(value)
	for more := true; more && s.rest != "" && len(list) < addressesMax; more = s.accept(',') {
		start := s
		name := s.readPhrase()
		if !s.accept(':') {
			s = start
			list = s.appendMailbox(list)
			continue
		}
		list = append(list, envelopeAddress{mailbox: cmp.Or(name, missingMailbox)})
		for s.rest != "" && !s.nextIs(';') && len(list) < addressesMax {
			list = s.appendMailbox(list)
			if !s.accept(',') {
				break
			}
		}
		s.accept(';')
		list = append(list, envelopeAddress{})
	}
	return list
}

// appendMailbox parses `name <local@domain>` or `local@domain (name)` and appends it to list. An empty list
// element is skipped.
func (s *scanner) appendMailbox(list []envelopeAddress) []envelopeAddress {
	if s.nextIs(',') {
		return list
	}
	start := *s
	a := envelopeAddress{name: s.readPhrase()}
	nameOnly := (s.rest == "" || s.nextIs(',')) && (start.nextIs('"') || strings.Contains(a.name, " "))
	if s.accept('<') {
		a.route = s.readSourceRoute()
		a.mailbox, a.domain = s.readAddrSpec()
		if !s.accept('>') {
			a.domain = syntaxError
		}
	} else if !nameOnly {
		*s = start
		s.comment = ""
		a.mailbox, a.domain = s.readAddrSpec()
		a.name = s.comment
	}
	a.mailbox, a.domain = cmp.Or(a.mailbox, missingMailbox), cmp.Or(a.domain, missingDomain)
	return append(list, a)
}

// readPhrase parses a sequence of words, such as a display name, and joins them with spaces.
func (s *scanner) readPhrase() string {
	var words []string
	for {
		word, ok := s.readWordOrQuoted(dotAtomSpecials)
		if !ok {
			return strings.Join(words, " ")
		}
		words = append(words, word)
	}
}

// readSourceRoute parses an obsolete source route such as `@a,@b:`.
func (s *scanner) readSourceRoute() string {
	var hops []string
	start := *s
	for s.accept('@') {
		hops = append(hops, "@"+s.readDomain())
		for s.accept(',') {
		}
	}
	if len(hops) == 0 || !s.accept(':') {
		*s = start
		return ""
	}
	return strings.Join(hops, ",")
}

func (s *scanner) readAddrSpec() (local, domain string) {
	local = s.readDottedWords()
	if s.accept('@') {
		domain = s.readDomain()
	}
	return local, domain
}

func (s *scanner) readDomain() string {
	if !s.nextIs('[') {
		return s.readDottedWords()
	}
	literal, rest := cutQuotedOrComment(s.rest, ']')
	s.rest = rest
	s.advance(0)
	return "[" + literal + "]"
}

// readDottedWords parses dot-separated words, as in a local part or a domain.
func (s *scanner) readDottedWords() string {
	var words []string
	for more := true; more; more = s.accept('.') {
		word, _ := s.readWordOrQuoted(atomSpecials)
		words = append(words, word)
	}
	return strings.Join(words, ".")
}
