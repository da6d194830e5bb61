package imap

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/mail"
)

var systemFlags = mail.FlagsOf(mail.Answered, mail.Flagged, mail.Deleted, mail.Seen, mail.Draft)

// selection is the selected mailbox, as the client knows it.
type selection struct {
	*mail.Mailbox
	id       mail.MailboxID
	readOnly bool

	// view is the newest view whose changes the client was told, but for those that are withheld.
	view *mail.View
	// messages are in the order of their sequence numbers. Nearly always they are view.Messages.
	messages mail.List
	// withheld says that some of the messages are expunged, and the client could not be told yet.
	withheld bool
	// uidNext is the greatest UIDNext of all views so far. A new message below it is not shown.
	uidNext mail.UID
	// modSeq is the HighestModSeq of the newest view of which nothing is withheld.
	modSeq uint64
	// vanished says that the client was told of an expunge, and not yet of the modSeq after it.
	vanished bool
	keywords []string    // that the client was told
	saved    mail.UIDSet // $
}

// last returns the number that * stands for; 0 if there are no messages.
func (b *selection) last(uid bool) mail.UID {
	n := b.messages.Len()
	if uid && n > 0 {
		return b.messages.At(n - 1).UID
	}
	return mail.UID(n)
}

// resolve returns the indexes of the messages in a set, ascending.
func (b *selection) resolve(s set) (indexes []int, err error) {
	numbers := s.numbers(b.last(s.uid))
	if s.saved {
		numbers = b.saved
	}
	for _, r := range numbers {
		from, to := int(r.First)-1, int(r.Last)
		if s.uid || s.saved {
			var found bool
			from, _ = b.messages.Find(r.First)
			if to, found = b.messages.Find(r.Last); found {
				to++
			}
		} else if r.First == 0 || r.Last > b.last(false) {
			return nil, bad("The mailbox has %d messages.", b.messages.Len())
		}
		for indexes = slices.Grow(indexes, to-from); from < to; from++ {
			indexes = append(indexes, from)
		}
	}
	return indexes, nil
}

// uids returns the UIDs of the messages with some ascending indexes.
func (b *selection) uids(indexes []int) (uids mail.UIDSet) {
	for _, i := range indexes {
		uids = uids.Add(b.messages.At(i).UID)
	}
	return uids
}

// numbers returns the UIDs or the sequence numbers of the messages with some ascending indexes.
func (b *selection) numbers(indexes []int, uid bool) (numbers mail.UIDSet) {
	if uid {
		return b.uids(indexes)
	}
	for _, i := range indexes {
		numbers = numbers.Add(mail.UID(i + 1))
	}
	return numbers
}

// difference is what a view changes for a client.
type difference struct {
	messages mail.List // after it
	expunged []int     // indexes before it
	changed  []change
	added    bool
	withheld bool
}

// change is a message whose flags or ModSeq changed.
type change struct {
	index    int // after the expunges
	old, now *mail.Message
}

// compare returns the difference to a view. With keepNumbers, expunged messages stay.
func (b *selection) compare(v *mail.View, keepNumbers bool) (d difference) {
	var hidden mail.UIDSet
	var kept []mail.Message
	for c := range b.messages.Diff(v.Messages) {
		switch {
		case c.Old == nil && c.New.UID < b.uidNext:
			hidden = hidden.Add(c.New.UID)
		case c.Old == nil:
			d.added = true
		case c.New != nil:
			d.changed = append(d.changed, change{c.Index - len(d.expunged), c.Old, c.New})
		case keepNumbers:
			kept, d.withheld = append(kept, *c.Old), true
		default:
			d.expunged = append(d.expunged, c.Index)
		}
	}
	d.messages = v.Messages.Replace(hidden, kept)
	return d
}

// newest returns the newest view of the selected mailbox, without a round trip.
func (s *session) newest() (*mail.View, error) {
	v, err := s.box.Wait(s.ctx, nil)
	return v, selectedError(err)
}

// selectedError returns the error of an operation on the selected mailbox.
func selectedError(err error) error {
	if errors.Is(err, mail.ErrNoMailbox) {
		return errDeleted
	}
	return err
}

// refresh tells the client of the changes that this server knows.
func (s *session) refresh() error {
	v, err := s.newest()
	if err == nil {
		s.update(v, s.command.keepNumbers, nil)
	}
	return err
}

// sync fetches the changes of all servers, which the end of the command then tells. If the store is out of
// reach it only warns: the command has done what it was asked for.
func (s *session) sync() error {
	if s.box == nil {
		return nil
	}
	if _, err := s.box.Sync(s.ctx); err != nil && !errors.Is(err, mail.ErrNoMailbox) {
		s.out.line("* %v", statusOf(err))
	}
	return nil
}

// update tells the client of the difference to a view. If handled is not nil, it is offered each change of
// flags first, and returns true if the client needs to be told no more.
func (s *session) update(v *mail.View, keepNumbers bool, handled func(change) bool) {
	b := s.box
	if v == b.view && (keepNumbers || !b.withheld) {
		return
	}
	d := b.compare(v, keepNumbers)
	s.tellExpunged(d.expunged)
	b.view, b.messages, b.withheld, b.uidNext = v, d.messages, d.withheld, max(b.uidNext, v.UIDNext)
	if !b.withheld {
		b.modSeq = v.HighestModSeq
	}
	if slices.ContainsFunc(v.Keywords, func(k string) bool { return !slices.Contains(b.keywords, k) }) {
		s.tellKeywords()
	}
	if d.added {
		s.out.line("* %d EXISTS", b.messages.Len())
	}
	for _, c := range d.changed {
		visible := s.enabled.has(condStore) || c.old.Flags != c.now.Flags
		if (handled == nil || !handled(c)) && visible {
			s.tellFlags(c.index, true)
		}
	}
}

// updateInPlace is update that keeps all indexes valid. The caller tells the flags of some messages itself.
func (s *session) updateInPlace(v *mail.View, own mail.UIDSet) {
	s.update(v, true, func(c change) bool { return own.Has(c.now.UID) })
}

func (s *session) tellExpunged(indexes []int) {
	s.box.vanished = s.box.vanished || len(indexes) > 0
	if len(indexes) > 0 && s.enabled.has(qresync|uidOnly) {
		s.out.line("* VANISHED %v", s.box.uids(indexes))
		return
	}
	for _, i := range slices.Backward(indexes) {
		s.out.line("* %d EXPUNGE", i+1)
	}
}

func (s *session) tellKeywords() {
	s.box.keywords = s.box.view.Keywords
	flags := strings.Join(append(systemFlags.List(), s.box.keywords...), " ")
	s.out.line("* FLAGS (%s)", flags)
	if s.box.readOnly {
		s.out.line("* OK [PERMANENTFLAGS ()] The mailbox is read-only.")
	} else {
		s.out.line(`* OK [PERMANENTFLAGS (%s \*)] Flags are kept.`, flags)
	}
}

// tellFlags sends a FETCH response that no FETCH asked for. Without flags it is only of use with CONDSTORE.
func (s *session) tellFlags(i int, flags bool) {
	r, m := response{session: s, index: i}, s.box.messages.At(i)
	if !s.enabled.has(uidOnly) && (s.command.uid || s.enabled.has(condStore|rev2)) {
		r.uid(m)
	}
	if s.enabled.has(condStore) {
		r.modSeq(m)
	}
	if flags {
		r.flags(m)
	}
	r.end()
}

// tellModSeq tells a client with QRESYNC from where it can resynchronize: in the tagged response, if that has
// room. After an expunge no FETCH tells it so. While one is withheld, a FETCH may tell too much.
//
// Source: RFC 7162 §3.2.
func (s *session) tellModSeq(answer *status) {
	b := s.box
	if s.enabled.has(qresync) && (b.vanished || b.withheld) {
		code := fmt.Sprint("HIGHESTMODSEQ ", b.modSeq)
		if answer != nil && answer.kind == "OK" && answer.code == "" {
			answer.code = code
		} else {
			s.out.line("* OK [%s] Highest.", code)
		}
	}
	b.vanished = false
}
