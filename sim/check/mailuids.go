package check

// MailRenumbered (11) means that a message of format 2 appeared below a UIDNEXT, or left its UID by itself. A change
// to that UID could be lost.
const MailRenumbered ViolationKind = "message late or renumbered"

// checkUIDsPermanent checks that every view lists every message below its UIDNEXT, unless somebody has begun to remove
// it. That includes the messages that only later views or other servers show.
func (c *mailChecker) checkUIDsPermanent() {
	seen := map[mailboxUID]bool{}
	for _, op := range c.ops {
		for _, m := range op.Messages {
			id := mailboxUID{op.Box, m.UID}
			if m.UID == 0 || seen[id] || c.hasFormat1Claim(op.Box, m.Text) {
				continue
			}
			seen[id] = true

			for i, view := range c.ops {
				if view.Kind != MailView || view.Box != op.Box || view.UIDNext <= m.UID {
					continue
				}
				if _, listed := view.findMessage(m.UID); !listed && !c.mayBeRemoved(m, view) {
					c.addViolation(MailRenumbered, i, "%s shows UIDNEXT %d without UID %d, text %d", view.Who,
						view.UIDNext, m.UID, m.Text)
				}
			}
		}
	}
}

// mayBeRemoved reports whether an operation may have removed a message from the mailbox of a view. An addition of
// several messages does that if it fails halfway.
func (c *mailChecker) mayBeRemoved(m MailMessage, view *MailOp) bool {
	return c.anyOp(func(op *MailOp) bool {
		switch {
		case op.Call > view.Return:
			return false
		case op.Kind == MailEmpty:
			return op.Box == view.Box || op.Return == Never
		case op.Kind == MailAdd:
			return op.Return == Never && len(op.Messages) > 1 && op.countCopies(m.Text) > 0
		}
		_, named := op.findMessage(m.UID)
		return op.removesMessages() && op.Box == view.Box && named
	})
}

// hasFormat1Claim reports whether an operation may have added a text to a mailbox with a claim of format 1.
func (c *mailChecker) hasFormat1Claim(box uint64, text int) bool {
	return c.anyOp(func(op *MailOp) bool {
		adds := op.Kind == MailAdd && (op.Box == box || op.Box == 0) && op.countCopies(text) > 0
		return op.Format1 && (adds || op.Kind == MailRestore || op.Kind == MailEmpty)
	})
}
