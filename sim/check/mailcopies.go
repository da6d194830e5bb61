package check

import (
	"slices"
	"time"
)

// MailDuplicated (8) means that a mailbox has more copies of a message than clients have put there.
const MailDuplicated ViolationKind = "message duplicated"

// mailOnTime is the time within which an addition must finish so that other servers do not skip its UIDs.
const mailOnTime = 2 * time.Second

// checkCopies checks that the view at index i has no more copies of any text than may have been added to its
// mailbox, less those that were certainly removed. It thus recognizes a message that returns or doubles under a
// new UID.
func (c *mailChecker) checkCopies(i int) {
	view := c.ops[i]
	if c.anyOp(func(op *MailOp) bool { return op.Kind == MailEmpty && op.To == view.Name }) {
		return // the history does not list the messages that a rename of INBOX moves
	}

	changes := slices.DeleteFunc(slices.Clone(c.ops), func(op *MailOp) bool {
		return op.Kind == MailView || op.Kind == MailCache || op.Call > view.Return
	})
	for _, m := range view.Messages {
		added, delayed := countAdditions(changes, view.Box, m.Text)
		if added == 0 && !c.anyOp(func(op *MailOp) bool { return op.Kind == MailAdd && op.countCopies(m.Text) > 0 }) {
			continue // reported as MailGhost
		}
		got, removed := view.countCopies(m.Text), countRemovals(changes, view, m.Text)
		if got <= added-removed {
			continue
		}

		// In format 1, the removal of a late message is lost if it races with the renumbering; see "Renumbering" in
		// core/mail/DESIGN.md. That never explains more copies than were added.
		mayBeLate := c.hasFormat1Claim(view.Box, m.Text) && (delayed || c.wasSkipped(view.Box, m.Text))
		if got > added || !mayBeLate {
			c.addViolation(MailDuplicated, i, "%s shows text %d %d times, after %d additions and %d removals",
				view.Who, m.Text, got, added, removed)
		}
	}
}

// countAdditions returns how many copies of a text the operations may have added to a mailbox, and whether one of
// these additions was slow or unacknowledged.
func countAdditions(ops []*MailOp, box uint64, text int) (n int, delayed bool) {
	for _, op := range ops {
		copies := 0
		switch {
		case op.Kind == MailAdd && (op.Box == box || op.Box == 0):
			copies = op.countCopies(text)
		case op.Kind == MailRestore && slices.ContainsFunc(ops, func(removal *MailOp) bool {
			return removal.Box == box && removal.Call < op.Return &&
				(removal.Kind == MailEmpty || (removal.removesMessages() && removal.countCopies(text) > 0))
		}):
			copies = 1
		}
		n += copies
		delayed = delayed || (copies > 0 && (op.Return == Never || op.Duration >= mailOnTime))
	}
	return n, delayed
}

// countRemovals returns how many UIDs of a text a view must lack, because their removal was acknowledged before it.
// A UID that the view still has is left to checkNoUnexpectedMessages.
func countRemovals(ops []*MailOp, view *MailOp, text int) int {
	removed := map[uint32]bool{}
	for _, op := range ops {
		if !view.Fresh || !op.removesMessages() || op.Box != view.Box || !op.acknowledgedBefore(view.Call) {
			continue
		}
		for _, m := range op.Messages {
			if _, listed := view.findMessage(m.UID); m.Text == text && !listed {
				removed[m.UID] = true
			}
		}
	}
	return len(removed)
}

// wasSkipped reports whether a server has passed over a UID of a text: its view has a higher UIDNEXT, but has the
// text neither under that UID nor under a later one, although nobody had begun to remove it.
func (c *mailChecker) wasSkipped(box uint64, text int) bool {
	var uids []uint32
	for _, op := range c.ops {
		for _, m := range op.Messages {
			if op.Box == box && m.Text == text && m.UID != 0 && !slices.Contains(uids, m.UID) {
				uids = append(uids, m.UID)
			}
		}
	}

	return slices.ContainsFunc(uids, func(uid uint32) bool {
		return c.anyOp(func(view *MailOp) bool {
			if view.Kind != MailView || view.Box != box || view.UIDNext <= uid {
				return false
			}
			listed := slices.ContainsFunc(view.Messages, func(m MailMessage) bool {
				return m.Text == text && m.UID >= uid
			})
			return !listed && !c.anyOp(func(op *MailOp) bool {
				_, named := op.findMessage(uid)
				return op.Box == box && op.Call < view.Return &&
					(op.Kind == MailEmpty || (op.removesMessages() && named))
			})
		})
	})
}
