package imap

import (
	"fmt"
	"strings"
)

// offered are the capabilities of every session. They are told before the login too, since some clients
// ask only once.
const offered = "IMAP4rev1 IMAP4rev2 BINARY CHILDREN COMPRESS=DEFLATE CONDSTORE CREATE-SPECIAL-USE ENABLE " +
	"ESEARCH ID IDLE LIST-EXTENDED LIST-STATUS LITERAL+ MOVE MULTIAPPEND NAMESPACE OBJECTID PARTIAL " +
	"PREVIEW QRESYNC QUOTA QUOTA=RES-STORAGE REPLACE SASL-IR SEARCHRES SPECIAL-USE STATUS=SIZE UIDBATCHES " +
	"UIDONLY UIDPLUS UNSELECT UTF8=ACCEPT"

func (s *session) capabilities() string {
	list := fmt.Sprintf("%s APPENDLIMIT=%d", offered, s.messageMax)
	if s.account != nil {
		return list
	}
	if s.conn.CanStartTLS() {
		list += " STARTTLS"
	}
	if s.conn.Secure() {
		return list + " AUTH=PLAIN"
	}
	return list + " LOGINDISABLED"
}

func (s *session) capability() error {
	s.out.line("* CAPABILITY %s", s.capabilities())
	return nil
}

// extensions is a set of the extensions that change responses, so that a client must enable them.
type extensions uint8

const (
	condStore extensions = 1 << iota
	qresync
	utf8Names
	rev2
	uidOnly
)

// has reports whether any of some extensions is in the set.
func (e extensions) has(some extensions) bool { return e&some != 0 }

// enables says what each argument of ENABLE turns on.
var enables = []struct {
	name string
	set  extensions
}{
	{"CONDSTORE", condStore},
	{"QRESYNC", qresync | condStore},
	{"UTF8=ACCEPT", utf8Names},
	{"IMAP4rev2", rev2 | utf8Names},
	{"UIDONLY", uidOnly},
}

// parseEnable reads ENABLE (RFC 5161), which ignores names that it does not know.
func parseEnable(p *parser) action {
	var set extensions
	names := ""
	for more := true; more; more = len(p.rest) > 1 {
		word := p.space().word()
		for _, e := range enables {
			if strings.EqualFold(word, e.name) && !strings.Contains(names, e.name) {
				set, names = set|e.set, names+" "+e.name
			}
		}
	}
	return func(s *session) error {
		s.enable(set)
		s.out.line("* ENABLED%s", names)
		return nil
	}
}

// enable turns extensions on. A client that begins to use CONDSTORE learns where the selected mailbox stands.
func (s *session) enable(set extensions) {
	if s.box != nil && set.has(condStore) && !s.enabled.has(condStore) {
		s.out.line("* OK [HIGHESTMODSEQ %d] Highest.", s.box.modSeq)
	}
	s.enabled |= set
}

// parseID reads ID (RFC 2971). The server has no use for what the client says.
func parseID(p *parser) action {
	if !p.space().accept("NIL") {
		p.list(func() {
			if p.string(); !p.space().accept("NIL") {
				p.string()
			}
		})
	}
	return func(s *session) error {
		version := ""
		if s.account != nil && s.options.Version != "" {
			version = ` "version" ` + quoted(s.options.Version, false)
		}
		s.out.line(`* ID ("name" "granary"%s)`, version)
		return nil
	}
}

// parseCompress reads COMPRESS (RFC 4978).
func parseCompress(p *parser) action {
	p.expect(" DEFLATE")
	return func(s *session) error {
		if s.compressed {
			return no("COMPRESSIONACTIVE", "Compression is on already.")
		}
		s.command.then = func() error {
			ahead := make([]byte, s.in.Buffered())
			_, err := s.in.Read(ahead)
			s.conn.Compress(ahead)
			s.compressed = true
			return err
		}
		return nil
	}
}

func (s *session) namespace() error {
	s.out.line(`* NAMESPACE (("" "/")) NIL NIL`)
	return nil
}
