package check

import "slices"

// MailMisfiled (1) means that a delivered message is in a mailbox that no rule chose, or in several.
const MailMisfiled ViolationKind = "message misfiled"

// Topics of filed messages with a fixed meaning, and the mailboxes that every simulated user keeps.
const (
	MailTopicSpam = "spam"
	mailInbox     = "INBOX"
	mailJunk      = "Junk"
	mailArchive   = "Archive"
)

// checkFiling checks that each message delivered with a topic appears only in the one mailbox that a rule
// chose. It skips messages that a client may have copied or moved.
func (c *mailChecker) checkFiling() {
	emptied := c.anyOp(func(op *MailOp) bool { return op.Kind == MailEmpty })
	for _, add := range c.ops {
		if add.Kind != MailAdd || add.Topic == "" || emptied {
			continue
		}
		text, box := add.Messages[0].Text, uint64(0)
		if c.anyOp(func(op *MailOp) bool { return op != add && op.Kind == MailAdd && op.countCopies(text) > 0 }) {
			continue
		}
		for i, view := range c.ops {
			switch {
			case view.Kind != MailView || view.countCopies(text) == 0:
			case box != 0 && box != view.Box:
				c.addViolation(MailMisfiled, i, "text %d is in mailboxes %d and %d", text, box, view.Box)
			case !c.mayBeFiled(add, view):
				c.addViolation(MailMisfiled, i, "no rule files text %d, of topic %s, here", text, add.Topic)
			default:
				box = view.Box
			}
		}
	}
}

// mayBeFiled reports whether the rules allow a delivery to reach the mailbox of a view. Rules are never
// removed, so a topic with an acknowledged rule for Archive, which is never deleted, cannot reach INBOX.
func (c *mailChecker) mayBeFiled(add, view *MailOp) bool {
	if add.Topic == MailTopicSpam {
		return view.Name == mailJunk
	}
	rules := slices.DeleteFunc(slices.Clone(c.ops), func(op *MailOp) bool {
		return op.Kind != MailRule || op.Topic != add.Topic || op.Call > add.Return
	})
	if view.Name == mailInbox {
		return !slices.ContainsFunc(rules, func(r *MailOp) bool {
			return r.Name == mailArchive && r.acknowledgedBefore(add.Call)
		})
	}
	return slices.ContainsFunc(rules, func(r *MailOp) bool { return r.Box == view.Box })
}

// mayHaveDeletedFiled reports whether op deleted a mailbox that a rule may have filed the given content in. A
// deletion that was acknowledged before the delivery began does not count.
func (c *mailChecker) mayHaveDeletedFiled(op *MailOp, text int) bool {
	return op.Kind == MailDelete && c.anyOp(func(add *MailOp) bool {
		return add.Kind == MailAdd && add.Topic != "" && add.countCopies(text) > 0 &&
			!op.acknowledgedBefore(add.Call) &&
			c.anyOp(func(r *MailOp) bool { return r.Kind == MailRule && r.Topic == add.Topic && r.Name != mailArchive })
	})
}
