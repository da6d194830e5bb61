package messages

import (
	"cmp"
	"fmt"
	"slices"

	"granary/core/mail"
	"granary/sim/check"
)

// mailboxCache is a client's local copy of a mailbox. Like a real client, it fetches only changes (RFC 7162), so any
// change that a server fails to report once is missed permanently.
type mailboxCache struct {
	validity uint32
	next     mail.UID
	modSeq   uint64
	messages []mail.Message // sorted by UID
}

// fetchChanges applies the changes that a client would fetch from a view: messages from its UIDNEXT on, and flags
// and expunges after its HIGHESTMODSEQ. It does nothing if both numbers are unchanged.
func (c *mailboxCache) fetchChanges(v *mail.View) {
	if v.UIDNext == c.next && v.HighestModSeq == c.modSeq {
		return
	}
	gone := v.Vanished(c.modSeq)
	c.messages = slices.DeleteFunc(c.messages, func(m mail.Message) bool { return gone.Has(m.UID) })
	for _, m := range v.Messages.Slice() {
		switch i, known := slices.BinarySearchFunc(c.messages, m, byUID); {
		case !known && m.UID >= c.next:
			c.messages = slices.Insert(c.messages, i, m)
		case known && m.ModSeq > c.modSeq:
			c.messages[i] = m
		}
	}
	c.next, c.modSeq = v.UIDNext, v.HighestModSeq
}

func byUID(a, b mail.Message) int { return cmp.Compare(a.UID, b.UID) }

// recordedView pairs a mailbox view returned by a server with its entry in the history.
type recordedView struct {
	*check.MailOp
	view *mail.View
}

// recordCache records a cache that was brought up to date with a final view.
func (w *Workload) recordCache(who string, c *mailboxCache, final recordedView) {
	op := *final.MailOp
	op.Kind = check.MailCache
	op.Who = who
	op.Session = 0
	op.Messages = nil
	w.beginOp(op, c.messages...)
}

// hopsMax is the number of later mailbox views that checkHypotheticalClients tries as a client's second view.
const hopsMax = 6

// checkHypotheticalClients simulates clients that were not part of the run. Each starts from some recorded
// view of the mailbox, optionally switches to another server, and then fetches the changes up to the final
// view. The first cache that ends up wrong is recorded in the history.
func (w *Workload) checkHypotheticalClients(final recordedView) {
	views := slices.DeleteFunc(slices.Clone(w.views), func(v recordedView) bool { return v.Box != final.Box })
	same := func(a, b mail.Message) bool { return a.UID == b.UID && a.Flags == b.Flags }
	for i, first := range views {
		hops := []recordedView{first}
		for _, v := range views[i+1:] {
			if v.Fresh && v.Call > first.Return && len(hops) <= hopsMax {
				hops = append(hops, v)
			}
		}
		for _, second := range hops {
			c := &mailboxCache{}
			c.fetchChanges(first.view)
			c.fetchChanges(second.view)
			c.fetchChanges(final.view)
			if !slices.EqualFunc(c.messages, final.view.Messages.Slice(), same) {
				a, b := slices.Index(w.History.Ops, first.MailOp), slices.Index(w.History.Ops, second.MailOp)
				w.recordCache(fmt.Sprintf("a client of #%d and #%d", a, b), c, final)
				return
			}
		}
	}
}
