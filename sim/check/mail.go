package check

import (
	"cmp"
	"fmt"
	"slices"
)

// The faults of mail. The numbers are those of the rules in core/mail/DESIGN.md.
const (
	// MailLost (1): an acknowledged message is missing, and nobody has removed it.
	MailLost Fault = "message lost"
	// MailUnreadable (1): a mailbox shows a message whose bytes are missing or wrong.
	MailUnreadable Fault = "message unreadable"
	// MailRefused (1): a valid request got a final refusal. A message that is refused so bounces.
	MailRefused Fault = "refused for good"
	// MailGhost (1): a mailbox shows a message that was expunged, or that nobody added.
	MailGhost Fault = "ghost message"
	// MailReused (2): a UID names two messages.
	MailReused Fault = "UID names two messages"
	// MailBelow (3): a new message is below a UIDNEXT that a client was told, or such a number fell.
	MailBelow Fault = "message below UIDNEXT"
	// MailValidity (4): UIDVALIDITY changed without a reason, or names two mailboxes.
	MailValidity Fault = "wrong UIDVALIDITY"
	// MailDiffers (5): servers show different mailboxes after rest.
	MailDiffers Fault = "servers differ at the end"
	// MailStale (5): the cache of a client has missed a change for good.
	MailStale Fault = "cache misses a change"
	// MailFlags (5): a message has flags that follow from no order of the changes.
	MailFlags Fault = "wrong flags"
	// MailExposed (6): a disk has text of the user in clear.
	MailExposed Fault = "mail in clear"
)

// mailJudge collects the violations of a history.
type mailJudge struct {
	ops   []*MailOp
	found []Violation
}

// Mail judges a history of mail. It must end with a Final view of every mailbox. It reports the first
// violation of each kind for each mailbox, since later views repeat it.
func Mail(h *MailHistory) []Violation {
	j := &mailJudge{ops: h.Ops}
	j.numbers()
	j.validities()
	j.conditions()
	j.kept()
	j.mailboxes()
	for i, op := range j.ops {
		if op.Kind == MailView {
			j.ghosts(i)
		}
		if op.Kind == MailView && op.Fresh {
			j.complete(i)
			j.flags(i)
		}
		if op.Final {
			j.same(i)
		}
	}
	sortViolations(j.found)
	return j.found
}

// report records a violation that operation i shows.
func (j *mailJudge) report(f Fault, i int, format string, args ...any) {
	name := j.ops[i].Name
	if !slices.ContainsFunc(j.found, func(v Violation) bool { return v.Fault == f && v.Key == name }) {
		j.found = append(j.found, Violation{Fault: f, Key: name, Op: i, By: -1,
			Text: fmt.Sprintf(format, args...)})
	}
}

// any reports whether some operation passes a test.
func (j *mailJudge) any(test func(*MailOp) bool) bool { return slices.ContainsFunc(j.ops, test) }

// place is a UID in a mailbox.
type place struct {
	box uint64
	uid uint32
}

// numbers judges rules 2 and 3. A UID names one text. The numbers of a session never fall. A message gets a
// UID from every UIDNEXT on that was told before it was sent.
func (j *mailJudge) numbers() {
	texts := map[place]int{}
	sessions := map[int]*MailOp{}
	for i, op := range j.ops {
		for _, m := range op.Messages {
			if m.UID == 0 {
				continue
			}
			if text, ok := texts[place{op.Box, m.UID}]; ok && text != m.Text {
				j.report(MailReused, i, "UID %d names text %d, and before text %d", m.UID, m.Text, text)
			}
			texts[place{op.Box, m.UID}] = m.Text
			if op.Kind == MailView && m.UID >= op.UIDNext {
				j.report(MailBelow, i, "UIDNEXT is %d, but UID %d exists", op.UIDNext, m.UID)
			}
			if op.Kind == MailAdd && j.any(func(v *MailOp) bool {
				return v.Kind == MailView && v.Box == op.Box && v.Return < op.Call && v.UIDNext > m.UID
			}) {
				j.report(MailBelow, i, "text %d got UID %d, below a UIDNEXT from before", m.Text, m.UID)
			}
		}
		if op.Session == 0 {
			continue
		}
		if was := sessions[op.Session]; was != nil && (op.UIDNext < was.UIDNext || op.ModSeq < was.ModSeq) {
			j.report(MailBelow, i, "UIDNEXT and HIGHESTMODSEQ of a session fell from %d and %d to %d and %d",
				was.UIDNext, was.ModSeq, op.UIDNext, op.ModSeq)
		}
		sessions[op.Session] = op
	}
}

// validities judges rule 4. A name and a UIDVALIDITY identify one mailbox. The UIDVALIDITY of a name changes
// only if somebody renames or deletes that name.
func (j *mailJudge) validities() {
	type version struct {
		name     string
		validity uint32
	}
	boxes, first := map[version]uint64{}, map[string]uint32{}
	for i, op := range j.ops {
		if op.Validity == 0 {
			continue
		}
		if box, ok := boxes[version{op.Name, op.Validity}]; ok && box != op.Box {
			j.report(MailValidity, i, "UIDVALIDITY %d names mailboxes %d and %d", op.Validity, box, op.Box)
		}
		boxes[version{op.Name, op.Validity}] = op.Box
		first[op.Name] = cmp.Or(first[op.Name], op.Validity)
		if first[op.Name] != op.Validity && !j.any(func(o *MailOp) bool {
			return (o.Kind == MailRename || o.Kind == MailDelete) && o.Name == op.Name && o.Call < op.Return
		}) {
			j.report(MailValidity, i, "UIDVALIDITY changed from %d to %d", first[op.Name], op.Validity)
		}
	}
}

// same judges rule 5 for a final view or cache: it equals the first final view of its mailbox.
func (j *mailJudge) same(i int) {
	op := j.ops[i]
	at := slices.IndexFunc(j.ops, func(v *MailOp) bool {
		return v.Kind == MailView && v.Final && v.Box == op.Box
	})
	if at < 0 {
		j.report(MailDiffers, i, "no server shows the mailbox of this cache")
		return
	}
	want := j.ops[at]
	if op.Kind == MailView {
		if !slices.Equal(op.Messages, want.Messages) || op.UIDNext != want.UIDNext ||
			op.ModSeq != want.ModSeq {
			j.report(MailDiffers, i, "%s does not show what %s does in #%d", op.Who, want.Who, at)
		}
		return
	}
	for _, m := range want.Messages {
		if got, ok := op.find(m.UID); !ok {
			j.report(MailBelow, i, "%s never hears of UID %d", op.Who, m.UID)
		} else if got.Flags != m.Flags {
			j.report(MailStale, i, "%s has flags %q for UID %d, want %q", op.Who, got.Flags, m.UID, m.Flags)
		}
	}
	for _, m := range op.Messages {
		if _, ok := want.find(m.UID); !ok {
			j.report(MailStale, i, "%s never hears that UID %d is gone", op.Who, m.UID)
		}
	}
}

// find returns the operation's message with a UID.
func (op *MailOp) find(uid uint32) (MailMessage, bool) {
	if i := slices.IndexFunc(op.Messages, func(m MailMessage) bool { return m.UID == uid }); i >= 0 {
		return op.Messages[i], true
	}
	return MailMessage{}, false
}

// copies returns the number of the operation's messages with a text.
func (op *MailOp) copies(text int) (n int) {
	for _, m := range op.Messages {
		if m.Text == text {
			n++
		}
	}
	return n
}
