package check

import (
	"cmp"
	"fmt"
	"slices"
)

// Violation kinds for mail. The numbers refer to the invariants in core/mail/DESIGN.md.
const (
	// MailLost (1) means that an acknowledged message is missing although no client removed it.
	MailLost ViolationKind = "message lost"
	// MailUnreadable (1) means that a mailbox lists a message whose content is missing or wrong.
	MailUnreadable ViolationKind = "message unreadable"
	// MailRefused (1) means that a valid request failed permanently, which would bounce a delivered message.
	MailRefused ViolationKind = "refused for good"
	// MailGhost (1) means that a mailbox lists a message that was expunged or never added.
	MailGhost ViolationKind = "ghost message"
	// MailUIDReused (2) means that one UID refers to two messages.
	MailUIDReused ViolationKind = "UID names two messages"
	// MailBelowUIDNext (3) means that a new message got a UID below a UIDNEXT already reported to a client,
	// or that a session's UIDNEXT or HIGHESTMODSEQ decreased.
	MailBelowUIDNext ViolationKind = "message below UIDNEXT"
	// MailValidity (4) means that UIDVALIDITY changed without cause or refers to two mailboxes.
	MailValidity ViolationKind = "wrong UIDVALIDITY"
	// MailDiffers (5) means that servers still disagree about a mailbox after an idle period.
	MailDiffers ViolationKind = "servers differ at the end"
	// MailStale (5) means that a client's cache permanently missed a change.
	MailStale ViolationKind = "cache misses a change"
	// MailFlags (5) means that no order of the flag changes explains a message's flags.
	MailFlags ViolationKind = "wrong flags"
	// MailExposed (6) means that a disk contains the user's data in plaintext.
	MailExposed ViolationKind = "mail in clear"
	// MailReplied means that a sender got a second vacation reply, or one for a message that must get none.
	MailReplied ViolationKind = "vacation reply not due"
	// MailPassword means that a password change was lost, or that no main password works.
	MailPassword ViolationKind = "wrong passwords"
)

// mailChecker checks the operations of a MailHistory against the mail invariants and collects the violations.
type mailChecker struct {
	ops        []*MailOp
	violations []Violation
}

// Mail checks a mail history, which must end with a Final view of every mailbox. It reports only the first
// violation of each kind per mailbox, because later views repeat it.
func Mail(h *MailHistory) []Violation {
	j := &mailChecker{ops: h.Ops}
	j.checkUIDs()
	j.checkUIDValidity()
	j.checkConditionalStores()
	j.checkNoMessageLost()
	j.checkMailboxesExist()
	j.checkFiling()
	j.checkUIDsPermanent()
	for i, op := range j.ops {
		if op.Kind == MailView {
			j.checkNoUnexpectedMessages(i)
			j.checkCopies(i)
		}
		if op.Kind == MailView && op.Fresh {
			j.checkViewHasAckedMessages(i)
			j.checkFlags(i)
		}
		if op.Final {
			j.checkConverged(i)
		}
	}
	sortViolations(j.violations)
	return j.violations
}

// addViolation records a violation revealed by operation i, unless its mailbox already has one of that kind.
func (c *mailChecker) addViolation(f ViolationKind, i int, format string, args ...any) {
	name := c.ops[i].Name
	if !slices.ContainsFunc(c.violations, func(v Violation) bool { return v.Kind == f && v.Key == name }) {
		c.violations = append(c.violations, Violation{
			Kind: f,
			Key:  name,
			Op:   i,
			By:   -1,
			Text: fmt.Sprintf(format, args...),
		})
	}
}

// anyOp reports whether any operation satisfies test.
func (c *mailChecker) anyOp(test func(*MailOp) bool) bool { return slices.ContainsFunc(c.ops, test) }

// mailboxUID identifies a message by mailbox and UID.
type mailboxUID struct {
	box uint64
	uid uint32
}

// checkUIDs checks invariants 2 and 3: a UID always refers to the same content, a session's UIDNEXT and
// HIGHESTMODSEQ never decrease, and a new message's UID is at least every UIDNEXT reported before it was
// sent.
func (c *mailChecker) checkUIDs() {
	texts := map[mailboxUID]int{}
	sessions := map[int]*MailOp{}
	for i, op := range c.ops {
		for _, m := range op.Messages {
			if m.UID == 0 {
				continue
			}
			if text, ok := texts[mailboxUID{op.Box, m.UID}]; ok && text != m.Text {
				c.addViolation(MailUIDReused, i, "UID %d names text %d, and before text %d", m.UID, m.Text, text)
			}
			texts[mailboxUID{op.Box, m.UID}] = m.Text
			if op.Kind == MailView && m.UID >= op.UIDNext {
				c.addViolation(MailBelowUIDNext, i, "UIDNEXT is %d, but UID %d exists", op.UIDNext, m.UID)
			}
			if op.Kind == MailAdd && c.anyOp(func(v *MailOp) bool {
				return v.Kind == MailView && v.Box == op.Box && v.Return < op.Call && v.UIDNext > m.UID
			}) {
				c.addViolation(MailBelowUIDNext, i, "text %d got UID %d, below a UIDNEXT from before", m.Text, m.UID)
			}
		}
		if op.Session == 0 {
			continue
		}
		if was := sessions[op.Session]; was != nil && (op.UIDNext < was.UIDNext || op.ModSeq < was.ModSeq) {
			c.addViolation(MailBelowUIDNext, i,
				"UIDNEXT and HIGHESTMODSEQ of a session fell from %d and %d to %d and %d",
				was.UIDNext, was.ModSeq, op.UIDNext, op.ModSeq)
		}
		sessions[op.Session] = op
	}
}

// checkUIDValidity checks invariant 4: a name and a UIDVALIDITY identify one mailbox, and a name's
// UIDVALIDITY changes only if that name is renamed or deleted.
func (c *mailChecker) checkUIDValidity() {
	type version struct {
		name     string
		validity uint32
	}
	boxes, first := map[version]uint64{}, map[string]uint32{}
	for i, op := range c.ops {
		if op.Validity == 0 {
			continue
		}
		if box, ok := boxes[version{op.Name, op.Validity}]; ok && box != op.Box {
			c.addViolation(MailValidity, i, "UIDVALIDITY %d names mailboxes %d and %d", op.Validity, box, op.Box)
		}
		boxes[version{op.Name, op.Validity}] = op.Box
		first[op.Name] = cmp.Or(first[op.Name], op.Validity)
		if first[op.Name] != op.Validity && !c.anyOp(func(o *MailOp) bool {
			return (o.Kind == MailRename || o.Kind == MailDelete) && o.Name == op.Name && o.Call < op.Return
		}) {
			c.addViolation(MailValidity, i, "UIDVALIDITY changed from %d to %d", first[op.Name], op.Validity)
		}
	}
}

// checkConverged checks that the final view or client cache recorded by operation i equals the first final
// view of the same mailbox (mail invariant 5).
func (c *mailChecker) checkConverged(i int) {
	op := c.ops[i]
	at := slices.IndexFunc(c.ops, func(v *MailOp) bool {
		return v.Kind == MailView && v.Final && v.Box == op.Box
	})
	if at < 0 {
		c.addViolation(MailDiffers, i, "no server shows the mailbox of this cache")
		return
	}
	want := c.ops[at]
	if op.Kind == MailView {
		if !slices.Equal(op.Messages, want.Messages) || op.UIDNext != want.UIDNext ||
			op.ModSeq != want.ModSeq {
			c.addViolation(MailDiffers, i, "the view of %s differs from the view of %s in #%d", op.Who, want.Who, at)
		}
		return
	}
	for _, m := range want.Messages {
		if got, ok := op.findMessage(m.UID); !ok {
			c.addViolation(MailBelowUIDNext, i, "%s never learns of UID %d", op.Who, m.UID)
		} else if got.Flags != m.Flags {
			c.addViolation(MailStale, i, "%s has flags %q for UID %d, want %q", op.Who, got.Flags, m.UID, m.Flags)
		}
	}
	for _, m := range op.Messages {
		if _, ok := want.findMessage(m.UID); !ok {
			c.addViolation(MailStale, i, "%s never learns that UID %d is gone", op.Who, m.UID)
		}
	}
}

// findMessage returns the operation's message with a UID.
func (op *MailOp) findMessage(uid uint32) (MailMessage, bool) {
	if i := slices.IndexFunc(op.Messages, func(m MailMessage) bool { return m.UID == uid }); i >= 0 {
		return op.Messages[i], true
	}
	return MailMessage{}, false
}

// countCopies returns how many of the operation's messages have the given content.
func (op *MailOp) countCopies(text int) (n int) {
	for _, m := range op.Messages {
		if m.Text == text {
			n++
		}
	}
	return n
}
