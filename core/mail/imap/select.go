package imap

import (
	"errors"
	"fmt"
	"math"

	"granary/core/mail"
)

// resync is what a client remembers of a mailbox (RFC 7162 §3.2.5).
type resync struct {
	uidValidity uint32
	modSeq      uint64
	known       mail.UIDSet
}

func parseSelect(readOnly bool) func(*parser) action {
	return func(p *parser) action {
		name := p.space().mailbox()
		var enable extensions
		var since resync
		p.options(func(option string) bool {
			if enable = condStore; option == "QRESYNC" {
				since = p.space().resync()
			}
			return option == "QRESYNC" || option == "CONDSTORE"
		})
		return func(s *session) error {
			s.enable(enable)
			return s.open(name, readOnly, since)
		}
	}
}

func (p *parser) resync() (r resync) {
	if !p.enabled.has(qresync) {
		p.refuse(bad("ENABLE QRESYNC first."))
	}
	p.expect("(")
	r.uidValidity, r.modSeq = p.positive(), p.space().number(63)
	r.known = mail.UIDSet{{First: 1, Last: math.MaxUint32}}
	if !p.at(" (") && p.accept(" ") {
		known := p.set(true)
		r.known = known.numbers(math.MaxUint32)
	}
	if p.accept(" (") { // Pairs of sequence numbers and UIDs, with which a server may shorten its answer.
		p.set(false)
		p.space().set(true)
		p.expect(")")
	}
	p.expect(")")
	return r
}

// unseenScan is how far SELECT looks for the first message without \Seen, which it need not tell.
const unseenScan = 1000

// open selects a mailbox. It walks the messages only if the client resynchronizes.
func (s *session) open(name string, readOnly bool, since resync) error {
	box, info, err := s.account.Open(s.ctx, name)
	if err != nil {
		return err
	}
	v := box.View()
	s.box = &selection{Mailbox: box, id: info.ID, readOnly: readOnly,
		view: v, messages: v.Messages, uidNext: v.UIDNext, modSeq: v.HighestModSeq}
	s.tellKeywords()
	s.out.line("* %d EXISTS", v.Messages.Len())
	if s.enabled.has(rev2) {
		s.out.line(`* LIST () "/" %s`, s.mailbox(info.Name))
	} else {
		s.out.line("* 0 RECENT")
	}
	if v.Unseen > 0 && !s.enabled.has(rev2|uidOnly) {
		for i := range min(v.Messages.Len(), unseenScan) {
			if !v.Messages.At(i).Flags.Has(mail.Seen) {
				s.out.line("* OK [UNSEEN %d] First unseen.", i+1)
				break
			}
		}
	}
	s.out.line("* OK [UIDVALIDITY %d] UIDs are valid.", info.UIDValidity)
	s.out.line("* OK [UIDNEXT %d] Next UID.", v.UIDNext)
	s.out.line("* OK [MAILBOXID (%s)] Mailbox ID.", mailboxID(info.ID))
	if s.enabled.has(condStore) {
		s.out.line("* OK [HIGHESTMODSEQ %d] Highest.", v.HighestModSeq)
	}
	if since.uidValidity == info.UIDValidity && since.modSeq != v.HighestModSeq {
		s.tellVanished(since.known, since.modSeq)
		for i, m := range v.Messages.All() {
			if m.ModSeq > since.modSeq && since.known.Has(m.UID) {
				s.tellFlags(i, true)
			}
		}
	}
	if s.command.code = "READ-WRITE"; readOnly {
		s.command.code = "READ-ONLY"
	}
	return nil
}

// tellVanished tells which of some UIDs were expunged after a ModSeq.
func (s *session) tellVanished(uids mail.UIDSet, since uint64) {
	if gone := intersect(s.box.view.Vanished(since), uids); len(gone) > 0 {
		s.out.line("* VANISHED (EARLIER) %v", gone)
	}
}

// mailboxID and emailID return the identifiers of RFC 8474.
func mailboxID(id mail.MailboxID) string { return fmt.Sprintf("F%016x", uint64(id)) }
func emailID(blob mail.BlobID) string    { return fmt.Sprintf("M%x", blob[:]) }

func (s *session) unselect() {
	if s.box != nil {
		s.box.Close()
		s.box = nil
	}
}

// closeMailbox is CLOSE, which expunges and does not tell.
func (s *session) closeMailbox() error {
	if err := s.expunge(nil); err != nil && !errors.Is(err, errDeleted) {
		return err
	}
	s.unselect()
	return nil
}

// Limits of UIDBATCHES. They are the least that its specification allows.
const (
	batchMin   = 500
	batchedMax = 100_000
)

// parseBatches reads UIDBATCHES, which divides the mailbox into ranges of UIDs, from the newest message on.
func parseBatches(p *parser) action {
	size, first, last := int64(p.space().positive()), int64(1), int64(math.MaxUint32)
	if p.accept(" ") {
		first = int64(p.positive())
		p.expect(":")
		switch last = int64(p.positive()); {
		case first > last:
			p.refuse(&status{"BAD", "CLIENTBUG", "The first batch is after the last."})
		case size > 0 && last-first+1 > batchedMax/size:
			p.refuse(no("TOOMANY", fmt.Sprintf("A range of batches may have %d messages.", batchedMax)))
		}
	}
	if size < batchMin {
		p.refuse(no("TOOFEW", fmt.Sprintf("A batch has at least %d messages.", batchMin)))
	}
	return func(s *session) error {
		if err := s.refresh(); err != nil {
			return err
		}
		s.out.text("* UIDBATCHES (TAG ", quoted(s.command.tag, false), ")")
		list, separator := s.box.messages, " "
		n := int64(list.Len())
		for batch := first; batch <= min(last, (n+size-1)/size); batch++ {
			end, low := n-(batch-1)*size, mail.UID(1)
			if end > size {
				low = list.At(int(end - size)).UID
			}
			fmt.Fprintf(&s.out, "%s%d:%d", separator, list.At(int(end-1)).UID, low)
			separator = ","
		}
		s.out.text("\r\n")
		return nil
	}
}
