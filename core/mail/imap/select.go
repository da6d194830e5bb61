package imap

import (
	"errors"
	"fmt"
	"math"

	"granary/core/mail"
)

// qresyncParams is the client's cached mailbox state, as given in the QRESYNC parameter of SELECT (RFC 7162
// §3.2.5).
type qresyncParams struct {
	uidValidity uint32
	modSeq      uint64
	known       mail.UIDSet
}

func parseSelect(readOnly bool) func(*parser) commandFunc {
	return func(p *parser) commandFunc {
		name := p.expectSpace().readMailboxName()
		var enable extensionSet
		var since qresyncParams
		p.readOptionsIfAny(func(option string) bool {
			enable = condStore
			if option == "QRESYNC" {
				since = p.expectSpace().readQResyncParams()
			}
			return option == "QRESYNC" || option == "CONDSTORE"
		})
		return func(s *session) error {
			s.enableExtensions(enable)
			return s.selectMailbox(name, readOnly, since)
		}
	}
}

func (p *parser) readQResyncParams() (r qresyncParams) {
	if !p.enabled.hasAny(qresync) {
		p.fail(statusBad("The QRESYNC parameter requires ENABLE QRESYNC."))
	}
	p.expect("(")
	r.uidValidity, r.modSeq = p.readNonZero(), p.expectSpace().readNumber(63)
	r.known = mail.UIDSet{{First: 1, Last: math.MaxUint32}}
	if !p.hasPrefix(" (") && p.accept(" ") {
		known := p.readSequenceSet(true)
		r.known = known.expandStar(math.MaxUint32)
	}
	if p.accept(" (") { // ignore the optional sequence match data, which only lets a server shorten its response
		p.readSequenceSet(false)
		p.expectSpace().readSequenceSet(true)
		p.expect(")")
	}
	p.expect(")")
	return r
}

// unseenScanMax is the number of messages that SELECT scans for the optional UNSEEN response code.
const unseenScanMax = 1000

// selectMailbox implements SELECT and EXAMINE. It scans all messages only if the client resynchronizes with
// QRESYNC.
func (s *session) selectMailbox(name string, readOnly bool, since qresyncParams) error {
	box, info, err := s.account.OpenMailbox(s.ctx, name)
	if err != nil {
		return err
	}

	v := box.View()
	s.box = &selectedMailbox{
		Mailbox:  box,
		id:       info.ID,
		readOnly: readOnly,
		view:     v,
		messages: v.Messages,
		uidNext:  v.UIDNext,
		modSeq:   v.HighestModSeq,
	}

	s.sendMailboxFlags(v.Messages)
	s.out.writeLine("* %d EXISTS", v.Messages.Len())
	if s.enabled.hasAny(rev2) {
		s.out.writeLine(`* LIST () "/" %s`, s.formatMailboxName(info.Name))
	} else {
		s.out.writeLine("* 0 RECENT")
	}

	if v.Unseen > 0 && !s.enabled.hasAny(rev2) {
		for i := range min(v.Messages.Len(), unseenScanMax) {
			if !v.Messages.At(i).Flags.Has(mail.Seen) {
				s.out.writeLine("* OK [UNSEEN %d] First unseen.", i+1)
				break
			}
		}
	}

	s.out.writeLine("* OK [UIDVALIDITY %d] UIDs are valid.", info.UIDValidity)
	s.out.writeLine("* OK [UIDNEXT %d] Next UID.", v.UIDNext)
	s.out.writeLine("* OK [MAILBOXID (%s)] Mailbox ID.", mailboxID(info.ID))
	if s.enabled.hasAny(condStore) {
		s.out.writeLine("* OK [HIGHESTMODSEQ %d] Highest mod-sequence.", v.HighestModSeq)
	}

	// The client's UIDs and mod-sequence mean nothing if the UIDVALIDITY has changed.
	if since.uidValidity == info.UIDValidity && since.modSeq != v.HighestModSeq {
		s.sendVanishedEarlier(since.known, since.modSeq)
		for i, m := range v.Messages.All() {
			if m.ModSeq > since.modSeq && since.known.Has(m.UID) {
				s.sendFlagUpdate(i, true)
			}
		}
	}

	s.command.code = "READ-WRITE"
	if readOnly {
		s.command.code = "READ-ONLY"
	}
	return nil
}

// sendVanishedEarlier sends a VANISHED (EARLIER) response for the members of uids that were expunged after
// the given ModSeq.
func (s *session) sendVanishedEarlier(uids mail.UIDSet, since uint64) {
	if vanished := s.box.view.Vanished(since).Intersect(uids); len(vanished) > 0 {
		s.out.writeLine("* VANISHED (EARLIER) %v", vanished)
	}
}

// mailboxID and emailID format the MAILBOXID and EMAILID object identifiers of RFC 8474.
func mailboxID(id mail.MailboxID) string { return fmt.Sprintf("F%016x", uint64(id)) }
func emailID(blob mail.BlobID) string    { return fmt.Sprintf("M%x", blob[:]) }

func (s *session) unselectMailbox() {
	if s.box != nil {
		s.box.Close()
		s.box = nil
	}
}

// expungeAndClose implements CLOSE, which expunges without sending EXPUNGE responses.
func (s *session) expungeAndClose() error {
	if err := s.expungeDeleted(nil); err != nil && !errors.Is(err, errMailboxDeleted) {
		return err
	}
	s.unselectMailbox()
	return nil
}

// Limits of the UIDBATCHES command, set to the minimum that its specification requires a server to support.
const (
	uidBatchSizeMin  = 500
	uidBatchTotalMax = 100_000
)

// parseUIDBatches parses the UIDBATCHES command, which divides the mailbox into UID ranges, starting from the
// newest message.
func parseUIDBatches(p *parser) commandFunc {
	size := int64(p.expectSpace().readNonZero())
	first := int64(1)
	last := int64(math.MaxUint32)
	if p.accept(" ") {
		first = int64(p.readNonZero())
		p.expect(":")
		switch last = int64(p.readNonZero()); {
		case first > last:
			p.fail(&statusResponse{"BAD", "CLIENTBUG", "The first batch is after the last."})
		case size > 0 && last-first+1 > uidBatchTotalMax/size:
			p.fail(statusNo("TOOMANY", fmt.Sprintf("A batch range can cover at most %d messages.", uidBatchTotalMax)))
		}
	}

	if size < uidBatchSizeMin {
		p.fail(statusNo("TOOFEW", fmt.Sprintf("The batch size must be at least %d messages.", uidBatchSizeMin)))
	}
	return func(s *session) error {
		if err := s.sendMailboxUpdates(); err != nil {
			return err
		}
		s.out.writeText("* UIDBATCHES (TAG ", formatString(s.command.tag, false), ")")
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
		s.out.writeText("\r\n")
		return nil
	}
}
