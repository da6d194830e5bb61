package check

import "fmt"

// Violation kinds for the garbage collection of mail.
const (
	// MailCollected (9) means that garbage collection deleted a message that is in a mailbox, or that nobody deleted.
	MailCollected ViolationKind = "message collected without evidence"
	// MailLeaked (10) means that a deleted message was not collected, or that an unreferenced one is not listed.
	MailLeaked ViolationKind = "message not collected"
)

// MailBlob is the state of a message's content after the retention of all deleted mail has ended, and garbage
// collection has finished.
type MailBlob struct {
	Text      int
	Seen      bool // it has been in a view, unlike the upload of a failed attempt
	LostEntry bool // the simulator has destroyed one of its log entries
	Live      bool // it is in a mailbox
	Stored    bool // its object exists
	Listed    bool // it is listed as unreferenced
}

// MailGarbage checks that garbage collection has deleted exactly the messages that clients have deleted, and
// that all others are in a mailbox or are listed as unreferenced.
func MailGarbage(h *MailHistory, blobs []MailBlob) (violations []Violation) {
	c := &mailChecker{ops: h.Ops}
	for _, b := range blobs {
		report := func(kind ViolationKind, problem string) {
			violations = append(violations, Violation{
				Kind: kind,
				Op:   -1,
				By:   -1,
				Text: fmt.Sprintf("text %d %s: %+v", b.Text, problem, b),
			})
		}
		mayBeDeleted := c.anyOp(func(op *MailOp) bool { return c.mayHaveDeleted(op, b.Text) })
		acknowledged := b.Seen && c.anyOp(func(op *MailOp) bool {
			return op.Kind == MailAdd && op.Return != Never && op.countCopies(b.Text) > 0
		})

		switch {
		case b.Live && (!b.Stored || b.Listed):
			report(MailCollected, "is in a mailbox, but is gone or could be purged")
		case !b.Stored && !mayBeDeleted:
			report(MailCollected, "is gone, although nobody deleted it")
		case b.Live || !b.Stored:
		case acknowledged && !b.LostEntry:
			report(MailLeaked, "was deleted, but is still stored")
		case !b.Listed:
			report(MailLeaked, "is in no mailbox, but is not listed as unreferenced")
		}
	}
	return violations
}
