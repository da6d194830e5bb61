package imap

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/mail"
)

var systemFlags = mail.FlagsOf(mail.Answered, mail.Flagged, mail.Deleted, mail.Seen, mail.Draft)

// selectedMailbox is the state of the selected mailbox as it has been reported to the client.
type selectedMailbox struct {
	*mail.Mailbox
	id       mail.MailboxID
	readOnly bool

	// view is the latest view reported to the client, apart from any withheld expunges.
	view *mail.View
	// messages is indexed by sequence number minus one. It almost always equals view.Messages.
	messages mail.MessageList
	// withheld is true if messages contains expunged messages that could not be reported to the client yet.
	withheld bool
	// uidNext is the highest UIDNext of any view so far. A new message with a lower UID is hidden from the
	// client.
	uidNext mail.UID
	// modSeq is the HighestModSeq of the latest view that was reported completely.
	modSeq uint64
	// modSeqPending is true if an expunge has been reported but the resulting HIGHESTMODSEQ has not.
	modSeqPending bool
	keywords      mail.Flags  // keywords in the last FLAGS response
	saved         mail.UIDSet // the saved search result, $ (RFC 5182)
	fetches       sequentialFetches
}

// starValue returns the value of * in a sequence set: the last UID or sequence number, or 0 in an empty
// mailbox.
func (m *selectedMailbox) starValue(uid bool) mail.UID {
	n := m.messages.Len()
	if uid && n > 0 {
		return m.messages.At(n - 1).UID
	}
	return mail.UID(n)
}

// resolveSet returns the indexes of the messages in a sequence set, in ascending order.
func (m *selectedMailbox) resolveSet(s sequenceSet) (indexes []int, err error) {
	numbers := s.expandStar(m.starValue(s.uid))
	if s.saved {
		numbers = m.saved
	}

	for _, r := range numbers {
		from, to := int(r.First)-1, int(r.Last)
		if s.uid || s.saved {
			var found bool
			from, _ = m.messages.Find(r.First)
			to, found = m.messages.Find(r.Last)
			if found {
				to++
			}
		} else if r.First == 0 || r.Last > m.starValue(false) {
			return nil, statusBad("Invalid sequence number: the mailbox has %d messages.", m.messages.Len())
		}
		for indexes = slices.Grow(indexes, to-from); from < to; from++ {
			indexes = append(indexes, from)
		}
	}
	return indexes, nil
}

// uidsOf returns the UIDs of the messages at the given ascending indexes.
func (m *selectedMailbox) uidsOf(indexes []int) (uids mail.UIDSet) {
	for _, i := range indexes {
		uids = uids.Add(m.messages.At(i).UID)
	}
	return uids
}

// numbersOf returns the messageNumber of the messages at the given ascending indexes.
func (s *session) numbersOf(indexes []int) (numbers mail.UIDSet) {
	for _, i := range indexes {
		numbers = numbers.Add(mail.UID(s.messageNumber(i)))
	}
	return numbers
}

// viewDiff holds the changes that must be reported to bring a client to a newer view.
type viewDiff struct {
	messages mail.MessageList // the client's message list after the changes
	expunged []int            // indexes in the previous list
	changed  []flagChange
	added    bool
	withheld bool
}

// flagChange describes a message whose flags or ModSeq changed.
type flagChange struct {
	index        int // index after the expunges are applied
	old, current *mail.Message
}

// diffView compares the client's state with v. If freezeSeqNums is true, expunged messages remain in the list
// and are marked as withheld.
func (m *selectedMailbox) diffView(v *mail.View, freezeSeqNums bool) (d viewDiff) {
	var hidden mail.UIDSet
	var kept []mail.Message
	for c := range m.messages.Diff(v.Messages) {
		switch {
		case c.Old == nil && c.New.UID < m.uidNext:
			hidden = hidden.Add(c.New.UID)
		case c.Old == nil:
			d.added = true
		case c.New != nil:
			d.changed = append(d.changed, flagChange{c.Index - len(d.expunged), c.Old, c.New})
		case freezeSeqNums:
			kept, d.withheld = append(kept, *c.Old), true
		default:
			d.expunged = append(d.expunged, c.Index)
		}
	}
	d.messages = v.Messages.Replace(hidden, kept)
	return d
}

// latestView returns this server's latest view of the selected mailbox, without a round trip.
func (s *session) latestView() (*mail.View, error) {
	v, err := s.box.WaitForChange(s.ctx, nil)
	return v, byeIfMailboxDeleted(err)
}

// byeIfMailboxDeleted translates an error from the selected mailbox: ErrNoMailbox becomes a BYE that ends the
// session.
func byeIfMailboxDeleted(err error) error {
	if errors.Is(err, mail.ErrNoMailbox) {
		return errMailboxDeleted
	}
	return err
}

// sendMailboxUpdates sends untagged responses for the changes in this server's latest view of the selected mailbox.
func (s *session) sendMailboxUpdates() error {
	v, err := s.latestView()
	if err == nil {
		s.advanceView(v, s.command.freezeSeqNums, nil)
	}
	return err
}

// syncMailbox fetches all servers' changes to the selected mailbox, to be reported when the command
// completes. If the store is unavailable it sends only an untagged warning, because the command itself has
// succeeded.
func (s *session) syncMailbox() error {
	if s.box == nil {
		return nil
	}
	if _, err := s.box.Sync(s.ctx); err != nil && !errors.Is(err, mail.ErrNoMailbox) {
		s.out.writeLine("* %v", statusForError(err))
	}
	return nil
}

// advanceView moves the session to view v and reports the differences to the client. If handled is not nil,
// it is called for each flag change and returns true to suppress the default FETCH response.
func (s *session) advanceView(v *mail.View, freezeSeqNums bool, handled func(flagChange) bool) {
	b := s.box
	if v == b.view && (freezeSeqNums || !b.withheld) {
		return
	}

	d := b.diffView(v, freezeSeqNums)
	s.sendExpunges(d.expunged)
	known, oldKeywords := b.messages, b.view.Keywords
	b.view = v
	b.messages = d.messages
	b.withheld = d.withheld
	b.uidNext = max(b.uidNext, v.UIDNext)
	if !b.withheld {
		b.modSeq = v.HighestModSeq
	}
	if !slices.Equal(v.Keywords, oldKeywords) && (max(len(v.Keywords), len(oldKeywords)) >= mail.KeywordsMax ||
		slices.ContainsFunc(v.Keywords, func(k string) bool { return !b.keywords.Has(k) })) {
		s.sendMailboxFlags(known)
	}
	if d.added {
		s.out.writeLine("* %d EXISTS", b.messages.Len())
	}

	for _, c := range d.changed {
		visible := s.enabled.hasAny(condStore) || c.old.Flags != c.current.Flags
		if (handled == nil || !handled(c)) && visible {
			s.sendFlagUpdate(c.index, true)
		}
	}
}

// advanceViewInPlace is like advanceView but keeps all message indexes valid. The caller is responsible for
// reporting the flags of the messages in own.
func (s *session) advanceViewInPlace(v *mail.View, own mail.UIDSet) {
	s.advanceView(v, true, func(c flagChange) bool { return own.Has(c.current.UID) })
}

func (s *session) sendExpunges(indexes []int) {
	s.box.modSeqPending = s.box.modSeqPending || len(indexes) > 0
	if len(indexes) > 0 && s.enabled.hasAny(qresync) {
		s.out.writeLine("* VANISHED %v", s.box.uidsOf(indexes))
		return
	}
	for _, i := range slices.Backward(indexes) {
		s.out.writeLine("* %d EXPUNGE", i+1)
	}
}

// sendMailboxFlags sends FLAGS and PERMANENTFLAGS. known holds the messages as the client last saw them, whose
// keywords must remain in FLAGS. Unused keywords are removed only once there are many.
func (s *session) sendMailboxFlags(known mail.MessageList) {
	b := s.box
	earlier := b.keywords.List()
	if len(earlier) > 2*mail.KeywordsMax {
		earlier = known.Keywords()
	}
	b.keywords = mail.FlagsOf(append(earlier, b.view.Keywords...)...)
	flags := systemFlags.Apply(mail.AddFlags, b.keywords)
	s.out.writeLine("* FLAGS (%s)", flags)
	switch {
	case b.readOnly:
		s.out.writeLine("* OK [PERMANENTFLAGS ()] The mailbox is read-only.")
	case len(b.view.Keywords) >= mail.KeywordsMax:
		s.out.writeLine("* OK [PERMANENTFLAGS (%s %s)] No more keywords fit.", systemFlags,
			strings.Join(b.view.Keywords, " "))
	default:
		s.out.writeLine(`* OK [PERMANENTFLAGS (%s \*)] Flags are kept.`, flags)
	}
}

// sendFlagUpdate sends an unsolicited FETCH response for message i. Omitting the flags is useful only with
// CONDSTORE, where the response still carries the MODSEQ.
func (s *session) sendFlagUpdate(i int, flags bool) {
	r, m := fetchResponse{session: s, index: i}, s.box.messages.At(i)
	if s.command.uid || s.enabled.hasAny(condStore|rev2) {
		r.writeUID(m)
	}
	if s.enabled.hasAny(condStore) {
		r.writeModSeq(m)
	}
	if flags {
		r.writeFlags(m)
	}
	r.endResponse()
}

// sendHighestModSeq sends a QRESYNC client the MODSEQ from which it can safely resynchronize, in the tagged
// response if that has no other response code. This is needed after an expunge, whose MODSEQ no FETCH
// response carries, and while an expunge is withheld, when FETCH responses may carry too high a MODSEQ.
//
// Source: RFC 7162 §3.2.
func (s *session) sendHighestModSeq(answer *statusResponse) {
	b := s.box
	if s.enabled.hasAny(qresync) && (b.modSeqPending || b.withheld) {
		code := fmt.Sprint("HIGHESTMODSEQ ", b.modSeq)
		if answer != nil && answer.kind == "OK" && answer.code == "" {
			answer.code = code
		} else {
			s.out.writeLine("* OK [%s] Highest mod-sequence.", code)
		}
	}
	b.modSeqPending = false
}
