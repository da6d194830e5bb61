package imap

import (
	"fmt"
	"strings"
)

// baseCapabilities lists the capabilities of every session. They are also advertised before login, because
// some clients ask only once. UIDONLY (RFC 9586) must not be added: Outlook enables it wherever it is offered,
// and then uses sequence numbers.
const baseCapabilities = "IMAP4rev1 IMAP4rev2 BINARY CHILDREN COMPRESS=DEFLATE CONDSTORE CREATE-SPECIAL-USE ENABLE " +
	"ESEARCH ID IDLE LIST-EXTENDED LIST-STATUS LITERAL+ MOVE MULTIAPPEND NAMESPACE OBJECTID PARTIAL " +
	"PREVIEW QRESYNC QUOTA QUOTA=RES-STORAGE REPLACE SASL-IR SEARCHRES SORT SORT=DISPLAY SPECIAL-USE " +
	"STATUS=SIZE THREAD=ORDEREDSUBJECT THREAD=REFERENCES UIDBATCHES UIDPLUS UNSELECT UTF8=ACCEPT"

func (s *session) capabilityList() string {
	list := fmt.Sprintf("%s APPENDLIMIT=%d", baseCapabilities, s.messageMax)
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

func (s *session) runCapability() error {
	s.out.writeLine("* CAPABILITY %s", s.capabilityList())
	return nil
}

// extensionSet is a bit set of the IMAP extensions that change the server's responses and that a client must
// therefore enable.
type extensionSet uint8

const (
	condStore extensionSet = 1 << iota
	qresync
	utf8Names
	rev2
)

// hasAny reports whether e contains at least one of the extensions in other.
func (e extensionSet) hasAny(other extensionSet) bool { return e&other != 0 }

// enableArguments maps each argument of the ENABLE command to the extensions that it enables.
var enableArguments = []struct {
	name string
	set  extensionSet
}{
	{"CONDSTORE", condStore},
	{"QRESYNC", qresync | condStore},
	{"UTF8=ACCEPT", utf8Names},
	{"IMAP4rev2", rev2 | utf8Names},
}

// parseEnable parses the ENABLE command (RFC 5161). Unknown extension names are ignored.
func parseEnable(p *parser) commandFunc {
	var set extensionSet
	names := ""
	for more := true; more; more = len(p.rest) > 1 {
		word := p.expectSpace().readWord()
		for _, e := range enableArguments {
			if strings.EqualFold(word, e.name) && !strings.Contains(names, e.name) {
				set, names = set|e.set, names+" "+e.name
			}
		}
	}
	return func(s *session) error {
		s.enableExtensions(set)
		s.out.writeLine("* ENABLED%s", names)
		return nil
	}
}

// enableExtensions enables extensions for the session. When CONDSTORE is first enabled with a mailbox
// selected, it sends that mailbox's HIGHESTMODSEQ.
func (s *session) enableExtensions(set extensionSet) {
	if s.box != nil && set.hasAny(condStore) && !s.enabled.hasAny(condStore) {
		s.out.writeLine("* OK [HIGHESTMODSEQ %d] Highest mod-sequence.", s.box.modSeq)
	}
	s.enabled |= set
}

// parseID parses the ID command (RFC 2971). The client's parameters are ignored.
func parseID(p *parser) commandFunc {
	if !p.expectSpace().accept("NIL") {
		p.readList(func() {
			p.readString()
			if !p.expectSpace().accept("NIL") {
				p.readString()
			}
		})
	}
	return func(s *session) error {
		version := ""
		if s.account != nil && s.options.Version != "" {
			version = ` "version" ` + formatString(s.options.Version, false)
		}
		s.out.writeLine(`* ID ("name" "granary"%s)`, version)
		return nil
	}
}

// parseCompress parses the COMPRESS command (RFC 4978).
func parseCompress(p *parser) commandFunc {
	p.expect(" DEFLATE")
	return func(s *session) error {
		if s.compressed {
			return statusNo("COMPRESSIONACTIVE", "Compression is already active.")
		}
		s.command.afterResponse = func() error {
			buffered := make([]byte, s.in.Buffered())
			_, err := s.in.Read(buffered)
			s.conn.Compress(buffered)
			s.compressed = true
			return err
		}
		return nil
	}
}

func (s *session) runNamespace() error {
	s.out.writeLine(`* NAMESPACE (("" "/")) NIL NIL`)
	return nil
}
