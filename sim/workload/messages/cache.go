package messages

import (
	"cmp"
	"fmt"
	"slices"

	"granary/core/mail"
	"granary/sim/check"
)

// cache is what a client keeps of a mailbox. As real clients do, it asks only for what has changed (RFC
// 7162). So what a server fails to tell it once is missing for good.
type cache struct {
	validity uint32
	next     mail.UID
	modSeq   uint64
	messages []mail.Message // by UID
}

// update takes from a view what a client would ask for: the messages from its UIDNEXT on, and the flags and
// expunges after its HIGHESTMODSEQ. It asks for nothing if both numbers are the same.
func (c *cache) update(v *mail.View) {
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

// shown is a view that a server has shown.
type shown struct {
	*check.MailOp
	view *mail.View
}

// recordCache records a cache that was brought up to date with a final view.
func (r *Run) recordCache(who string, c *cache, final shown) {
	op := *final.MailOp
	op.Kind, op.Who, op.Session, op.Messages = check.MailCache, who, 0, nil
	r.begin(op, c.messages...)
}

// hopsMax is the number of later views to which an imagined client may change.
const hopsMax = 6

// imagine tries clients that the run did not have. Each begins with any view of a mailbox. It may change to
// another server, and then it asks for what has changed up to the final view. Caches that are wrong then are
// recorded.
func (r *Run) imagine(final shown) {
	views := slices.DeleteFunc(slices.Clone(r.views), func(v shown) bool { return v.Box != final.Box })
	same := func(a, b mail.Message) bool { return a.UID == b.UID && a.Flags == b.Flags }
	for i, first := range views {
		hops := []shown{first}
		for _, v := range views[i+1:] {
			if v.Fresh && v.Call > first.Return && len(hops) <= hopsMax {
				hops = append(hops, v)
			}
		}
		for _, second := range hops {
			c := &cache{}
			c.update(first.view)
			c.update(second.view)
			c.update(final.view)
			if !slices.EqualFunc(c.messages, final.view.Messages.Slice(), same) {
				a, b := slices.Index(r.History.Ops, first.MailOp), slices.Index(r.History.Ops, second.MailOp)
				r.recordCache(fmt.Sprintf("a client of #%d and #%d", a, b), c, final)
				return
			}
		}
	}
}
