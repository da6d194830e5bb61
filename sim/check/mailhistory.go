package check

import (
	"fmt"
	"strings"
	"time"
)

// MailKind is the kind of an operation on mail.
type MailKind string

// The operations on mail. A move is recorded as MailAdd and MailMove.
const (
	MailAdd     MailKind = "add"     // a delivery, an append or a copy
	MailExpunge MailKind = "expunge" // of Messages
	MailMove    MailKind = "move"    // Messages leave the mailbox for another one
	MailEmpty   MailKind = "empty"   // INBOX is renamed: all its messages leave it for another mailbox
	MailStore   MailKind = "store"   // Messages get the flags of Set, and lose those of Clear
	MailView    MailKind = "view"    // a server shows all Messages of a mailbox
	MailCache   MailKind = "cache"   // what a client has at the end, which only ever asked for changes
	MailRename  MailKind = "rename"  // of Name
	MailDelete  MailKind = "delete"  // of Name
	MailRestore MailKind = "restore" // of all that was deleted in the run
)

// MailMessage is a message in a mailbox.
type MailMessage struct {
	UID    uint32 // 0: not known
	Text   int    // identifies the bytes; copies have the same
	ModSeq uint64
	Flags  string // separated by spaces
}

// MailOp is an operation on the mail of one user.
type MailOp struct {
	Kind MailKind
	Who  string // the client and its server, for reports
	At   time.Duration
	// Call and Return are event numbers. Return is Forever without an acknowledgement: then the operation may
	// happen at any later time, or never.
	Call, Return int64

	Name     string // of the mailbox
	Box      uint64 // its id; 0: not known
	Validity uint32 // its UIDVALIDITY; 0: not known
	Messages []MailMessage

	// Fresh means that the server synchronised after Call: it knew all that was acknowledged before.
	Fresh bool
	// Final means that a view or a cache is from the end, after rest.
	Final bool
	// Session identifies the open mailbox that gave a view; 0: none.
	Session    int
	UIDNext    uint32   // of a view
	ModSeq     uint64   // the highest of a view
	Set, Clear []string // of MailStore
	// Conditional means that MailStore changed the messages only if they still had their ModSeq.
	Conditional bool
}

// acknowledgedBefore reports whether the operation was acknowledged before an event.
func (op *MailOp) acknowledgedBefore(event int64) bool { return op.Return < event }

// String describes the operation in one line.
func (op *MailOp) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v [%d,", op.At.Round(time.Millisecond), op.Call)
	if op.Return != Forever {
		fmt.Fprint(&b, op.Return)
	}
	fmt.Fprintf(&b, "] %s: %s %s", op.Who, op.Kind, op.Name)
	switch op.Kind {
	case MailView, MailCache:
		fmt.Fprintf(&b, " next %d modseq %d fresh %v", op.UIDNext, op.ModSeq, op.Fresh)
	case MailStore:
		fmt.Fprintf(&b, " +%v -%v fresh %v conditional %v", op.Set, op.Clear, op.Fresh, op.Conditional)
	}
	for _, m := range op.Messages {
		fmt.Fprintf(&b, " %d=%d(%s)", m.UID, m.Text, m.Flags)
	}
	return b.String()
}

// MailHistory has the operations of a run, in the order in which they began. A view is recorded when it is
// shown.
type MailHistory struct {
	Ops    []*MailOp
	events int64
}

// Tick returns the next event number.
func (h *MailHistory) Tick() int64 {
	h.events++
	return h.events
}

// String describes all operations.
func (h *MailHistory) String() string {
	var b strings.Builder
	for i, op := range h.Ops {
		fmt.Fprintf(&b, "#%d %v\n", i, op)
	}
	return b.String()
}

// Lines describes the operations on the mailboxes with a name.
func (h *MailHistory) Lines(name string) (lines []string) {
	for i, op := range h.Ops {
		if op.Name == name {
			lines = append(lines, fmt.Sprintf("#%d %v", i, op))
		}
	}
	return lines
}
