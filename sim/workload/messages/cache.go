package messages

import (
	"slices"

	"granary/core/mail"
)

// cache is what a client keeps of a mailbox. As real clients do, it asks only for what has changed (RFC
// 7162). So what a server fails to tell it once is missing for good.
type cache struct {
	validity uint32
	next     mail.UID
	modSeq   uint64
	messages []mail.Message
}

// update takes from a view what a client would ask for: the messages from its UIDNEXT on, and the flags and
// expunges after its HIGHESTMODSEQ. It asks for nothing if both numbers are the same.
func (c *cache) update(v *mail.View) {
	if v.UIDNext == c.next && v.HighestModSeq == c.modSeq {
		return
	}
	gone := v.Vanished(c.modSeq)
	c.messages = slices.DeleteFunc(c.messages, func(m mail.Message) bool { return gone.Has(m.UID) })
	for _, m := range v.Messages {
		i := slices.IndexFunc(c.messages, func(known mail.Message) bool { return known.UID == m.UID })
		switch {
		case i < 0 && m.UID >= c.next:
			c.messages = append(c.messages, m)
		case i >= 0 && m.ModSeq > c.modSeq:
			c.messages[i] = m
		}
	}
	c.next, c.modSeq = v.UIDNext, v.HighestModSeq
}
