package check

import "slices"

// checkViewHasAckedMessages checks that the freshly synchronized mailbox view of operation i has lost no
// message (mail invariant 1). The view must contain every acknowledged copy of each message, minus one for
// each of its UIDs that a client has started to remove.
func (c *mailChecker) checkViewHasAckedMessages(i int) {
	view := c.ops[i]
	var texts []int
	want, removed := map[int]int{}, map[uint32]bool{}
	for _, op := range c.ops {
		if op.Box != view.Box {
			continue
		}
		for _, m := range op.Messages {
			switch {
			case op.Kind == MailAdd && op.acknowledgedBefore(view.Call) && !c.mayBeEmptied(op, view):
				texts = append(texts, m.Text)
				want[m.Text]++
			case op.removesMessages() && op.Call < view.Return && !removed[m.UID]:
				removed[m.UID] = true
				want[m.Text]--
			}
		}
	}
	for _, text := range texts {
		if got := view.countCopies(text); got < want[text] {
			c.addViolation(MailLost, i, "%s shows text %d %d times, want %d", view.Who, text, got, want[text])
		}
	}
}

// removesMessages reports whether the operation removes its Messages from its mailbox.
func (op *MailOp) removesMessages() bool { return op.Kind == MailExpunge || op.Kind == MailMove }

// mayBeEmptied reports whether a rename of INBOX may have emptied the mailbox between add and view.
func (c *mailChecker) mayBeEmptied(add, view *MailOp) bool {
	return c.anyOp(func(op *MailOp) bool {
		return op.Kind == MailEmpty && op.Box == add.Box && op.Call < view.Return &&
			!op.acknowledgedBefore(add.Call)
	})
}

// checkNoUnexpectedMessages checks that the view at index i contains only messages that were added and, if it is fresh,
// no expunged UID.
func (c *mailChecker) checkNoUnexpectedMessages(i int) {
	view := c.ops[i]
	added := map[int]bool{}
	for _, op := range c.ops {
		if op.Kind == MailView {
			continue
		}
		for _, m := range op.Messages {
			added[m.Text] = added[m.Text] || (op.Kind == MailAdd && op.Call < view.Return)
			if !view.Fresh || !op.removesMessages() || op.Box != view.Box || !op.acknowledgedBefore(view.Call) {
				continue
			}
			if _, ok := view.findMessage(m.UID); ok {
				c.addViolation(MailGhost, i, "%s shows UID %d, which was expunged", view.Who, m.UID)
			}
		}
	}
	for _, m := range view.Messages {
		if !added[m.Text] {
			c.addViolation(MailGhost, i, "%s shows text %d, which nobody added", view.Who, m.Text)
		}
	}
}

// checkNoMessageLost checks invariant 1 across all mailboxes, which covers interrupted moves and restores. Every
// acknowledged message must be in some mailbox at the end, unless it may have been deleted with no later
// restore.
func (c *mailChecker) checkNoMessageLost() {
	for i, add := range c.ops {
		if add.Kind != MailAdd || add.Return == Never {
			continue
		}
		for _, m := range add.Messages {
			there := func(op *MailOp) bool { return op.Kind == MailView && op.Final && op.countCopies(m.Text) > 0 }
			gone := func(op *MailOp) bool { return c.mayHaveDeleted(op, m.Text) && !c.wasRestored(op, m.Text) }
			if !c.anyOp(there) && !c.anyOp(gone) {
				c.addViolation(MailLost, i, "text %d is in no mailbox at the end", m.Text)
			}
		}
	}
}

// mayHaveDeleted reports whether op may have deleted the given content. A mailbox deletion may affect any message
// ever added to a name that is renamed or deleted.
func (c *mailChecker) mayHaveDeleted(op *MailOp, text int) bool {
	if op.Kind == MailExpunge {
		return op.countCopies(text) > 0
	} else if c.mayHaveDeletedFiled(op, text) {
		return true
	}
	return op.Kind == MailDelete && c.anyOp(func(add *MailOp) bool {
		return add.Kind == MailAdd && add.countCopies(text) > 0 && c.anyOp(func(o *MailOp) bool {
			return (o.Kind == MailDelete || o.Kind == MailRename) && o.Name == add.Name
		})
	})
}

// wasRestored reports whether an acknowledged restore began after the deletion and after every addition of
// the given content.
func (c *mailChecker) wasRestored(deletion *MailOp, text int) bool {
	return c.anyOp(func(r *MailOp) bool {
		return r.Kind == MailRestore && r.Return != Never && deletion.acknowledgedBefore(r.Call) &&
			!c.anyOp(func(add *MailOp) bool {
				return add.Kind == MailAdd && add.countCopies(text) > 0 && !add.acknowledgedBefore(r.Call)
			})
	})
}

// checkMailboxesExist checks that no more mailboxes are missing at the end than were deleted.
func (c *mailChecker) checkMailboxesExist() {
	deleted := 0
	known := []uint64{0}
	for _, op := range c.ops {
		if op.Kind == MailDelete {
			deleted++
		}
		if op.Kind == MailView && op.Final {
			known = append(known, op.Box)
		}
	}
	for i, op := range c.ops {
		if slices.Contains(known, op.Box) {
			continue
		}
		known = append(known, op.Box)
		if deleted--; deleted < 0 {
			c.addViolation(MailLost, i, "mailbox %d is gone, and nobody deleted it", op.Box)
		}
	}
}
