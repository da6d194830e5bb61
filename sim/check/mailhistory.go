package check

import (
	"fmt"
	"strings"
	"time"
)

// MailKind is the type of a mail operation.
type MailKind string

// Mail operation kinds. A move is recorded as a MailAdd and a MailMove.
const (
	MailAdd     MailKind = "add"     // a delivery, an append or a copy
	MailExpunge MailKind = "expunge" // Messages are expunged
	MailMove    MailKind = "move"    // Messages are moved out of the mailbox
	MailEmpty   MailKind = "empty"   // INBOX is renamed, which moves all its messages to the mailbox To
	MailStore   MailKind = "store"   // the flags in Set are added to Messages, and the flags in Clear removed
	MailView    MailKind = "view"    // a server returns all Messages of a mailbox
	MailCache   MailKind = "cache"   // the final cache of a client that only fetched incremental changes
	MailRename  MailKind = "rename"  // applies to the mailbox Name
	MailDelete  MailKind = "delete"  // applies to the mailbox Name
	MailRestore MailKind = "restore" // restores all mail deleted during the run
	MailRule    MailKind = "rule"    // files later deliveries with the same Topic in the mailbox
)

// MailMessage is a message in a mailbox.
type MailMessage struct {
	UID    uint32 // 0 if unknown
	Text   int    // identifies the content; equal among copies
	ModSeq uint64
	Flags  string // separated by spaces
}

// MailOp is an operation on the simulated user's mailboxes.
type MailOp struct {
	Kind MailKind
	Who  string // the client and its server, for reports
	At   time.Duration
	// Call and Return are event numbers. Return is Never for an unacknowledged operation, which may take
	// effect at any later time or not at all.
	Call, Return int64
	Duration     time.Duration // from At to the acknowledgement

	Name     string // mailbox name
	Box      uint64 // mailbox ID; 0 if unknown
	Validity uint32 // the mailbox's UIDVALIDITY; 0 if unknown
	Messages []MailMessage
	// Topic is the match key of a MailRule. A MailAdd with a topic is a delivery whose mailbox the rules choose.
	Topic string
	To    string // for MailEmpty, the name of the new mailbox

	// Fresh is set if the server synchronized after Call, and so had seen every operation acknowledged before
	// it.
	Fresh bool
	// Format1 is set if the operation may have claimed UIDs in mail format 1, so that its messages can be late.
	Format1 bool
	// Final marks a view or cache taken at the end of the run, after an idle period.
	Final bool
	// Session identifies the client's selection of the mailbox in which a view was returned; 0 if there is
	// none.
	Session    int
	UIDNext    uint32   // for a view
	ModSeq     uint64   // for a view, its HIGHESTMODSEQ
	Set, Clear []string // for MailStore
	// Conditional marks a MailStore that applied only to messages whose ModSeq was unchanged.
	Conditional bool
}

// acknowledgedBefore reports whether the operation was acknowledged before an event.
func (op *MailOp) acknowledgedBefore(event int64) bool { return op.Return < event }

// String describes the operation in one line.
func (op *MailOp) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v [%d,", op.At.Round(time.Millisecond), op.Call)
	if op.Return != Never {
		fmt.Fprint(&b, op.Return)
	}
	fmt.Fprintf(&b, "] %s: %s %s", op.Who, op.Kind, op.Name)
	if op.Kind == MailAdd && op.Format1 {
		b.WriteString(" format 1")
	}
	if op.Topic != "" {
		fmt.Fprintf(&b, " topic %s", op.Topic)
	}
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

// MailHistory holds the mail operations of a run in start order. A view is recorded when the server returns
// it.
type MailHistory struct {
	Ops    []*MailOp
	events int64
}

// Tick allocates the next event number, a logical timestamp that orders the calls and returns of the history.
func (h *MailHistory) Tick() int64 {
	h.events++
	return h.events
}

// String formats all operations, one numbered line each, in start order.
func (h *MailHistory) String() string {
	var b strings.Builder
	for i, op := range h.Ops {
		fmt.Fprintf(&b, "#%d %v\n", i, op)
	}
	return b.String()
}

// FormatMailboxOps formats the operations on mailboxes with the given name.
func (h *MailHistory) FormatMailboxOps(name string) (lines []string) {
	for i, op := range h.Ops {
		if op.Name == name {
			lines = append(lines, fmt.Sprintf("#%d %v", i, op))
		}
	}
	return lines
}
