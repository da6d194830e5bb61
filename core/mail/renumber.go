package mail

import (
	"context"
	"errors"
)

// renumberLateMessages assigns new UIDs to up to n late messages, and expunges their old UIDs in the same log row.
// Only a claim of format 1 can be late, but it may arrive after the account has left that format.
//
// Several servers may attempt this at once, and only one may succeed. Each therefore claims the UIDs first, and
// decides which messages are still late only once all lower renumberings have ended. The caller must hold m.mutex.
//
// Errors: errConflict, after which the caller must read the log and start again.
// Source: DESIGN.md, "Renumbering".
func (m *Mailbox) renumberLateMessages(ctx context.Context, n int) error {
	a := m.appenderFor(m.id)
	r, _, err := a.claimUIDs(ctx, n, forRenumbering)
	if err != nil {
		return err
	}

	var prev uint64
	err = m.settleClaims(ctx, UIDSet{{First: 1, Last: r.First - 1}})
	if err == nil {
		t := tailOf(m.base, m.rows)
		late := t.lateMessages(m.base, m.replayTail(t))
		late = late[:min(n, countClaimable(m.env, entriesOf(late)))]
		r.record = logRecord{Entries: entriesOf(late), Expunged: uidsOf(late)}
		prev = t.highestStamp(m.base)
	}
	m.consistent = false
	return errors.Join(err, a.finishClaim(ctx, r, prev))
}
