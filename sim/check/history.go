package check

import (
	"fmt"
	"math"
	"time"
)

// ValueID identifies the content of a write. It is unique except among copies. Zero means unknown.
type ValueID uint64

// String returns the id as it is shown in reports.
func (v ValueID) String() string { return fmt.Sprintf("v%d", uint64(v)) }

// OpKind is the type of a client operation.
type OpKind uint8

// Operation kinds. The zero value is invalid.
const (
	Put OpKind = iota + 1 // stores a value: PutObject, CopyObject, CompleteMultipartUpload
	Delete
	Get
	Head
	List
	Lock // sets a retention or legal hold on a version
)

// String returns the kind's name.
func (k OpKind) String() string {
	return [...]string{"none", "put", "delete", "get", "head", "list", "lock"}[min(k, 6)]
}

func (k OpKind) isWrite() bool { return k == Put || k == Delete }
func (k OpKind) isRead() bool  { return k == Get || k == Head }

// Outcome is the client's knowledge of whether an operation took effect.
type Outcome uint8

// Operation outcomes. The zero value is Unknown: a write may have taken effect or may still do so, and a read
// has no result.
const (
	Unknown Outcome = iota
	OK              // a write was acknowledged, or a read got a response (including "not found")
	Failed          // the operation definitely had no effect and never will
)

// String returns the outcome's name.
func (o Outcome) String() string { return [...]string{"unknown", "ok", "failed"}[min(o, 2)] }

// ConsistencyLevel is the consistency level of an operation.
type ConsistencyLevel string

// Consistency levels, spelled as in the store's API. The empty string means ReadAfterWrite.
const (
	ReadAfterWrite ConsistencyLevel = "read-after-write" // never returns a version superseded before the call
	// also never returns a version older than an earlier read did; see [MonotonicReads]
	Monotonic ConsistencyLevel = "monotonic"
	Eventual  ConsistencyLevel = "eventual" // may return any version ever written, or absence
)

// Never is the Return of an operation that has not returned.
const Never = math.MaxInt64

// Op is one client operation in a History.
//
// Call and Return are event numbers: positions, starting at 1, in the total order of all calls and returns.
// Unlike virtual times, they never tie. A request for several keys is recorded as one Op per key, and those
// may share event numbers.
type Op struct {
	Client int
	Kind   OpKind
	Key    string
	// Value is the content that a Put wrote or a read returned. If it is zero in a read that found an object,
	// the ETag identifies the content.
	Value ValueID
	// CopySource is the source key of a Put that is a copy. Such a Put has a zero Value; once its outcome is
	// OK, the ETag identifies the content.
	CopySource string
	// Absent means that a read found no object.
	Absent bool
	// ETag is the object's ETag without quotes, or empty if unknown. Size is the object's total size in
	// bytes, or -1 if unknown.
	ETag string
	Size int64
	// Mismatch describes a defect that the client found in the response, such as wrong bytes. It is empty for
	// a valid response.
	Mismatch string
	Outcome  Outcome
	Level    ConsistencyLevel
	// Condition is the precondition of a write: WasAbsent, the required ETag, or empty for none.
	// ConditionFailed is set if the store rejected the write because of it.
	Condition       string
	ConditionFailed bool

	Call, Return         int64
	CalledAt, ReturnedAt time.Duration // virtual or real time, used only in reports

	Listing *Listing // List only
	Note    string   // for reports
	Node    string   // the node that received the request, for reports; may be empty
}

// Listing holds the parameters of a List operation and all pages of its response.
type Listing struct {
	Prefix, Delimiter string
	After             string // start-after key; only greater names are listed
	Max               int    // maximum entries per page; 0 if unknown
	Pages             []ListPage
}

// ListPage is one response of a paginated listing, with its own event numbers.
type ListPage struct {
	Call, Return int64
	Entries      []ListEntry
	Prefixes     []string
	Truncated    bool
	Next         string // continuation token or marker of a truncated page
}

// ListEntry is one object in a listing.
type ListEntry struct {
	Key, ETag string
	Size      int64
}

// String describes the operation in one line.
func (o Op) String() string {
	ret := "never"
	if o.Return < Never {
		ret = fmt.Sprint(o.Return)
	}
	s := fmt.Sprintf("[%d, %s] client %d %s %q", o.Call, ret, o.Client, o.Kind, o.Key)
	if o.Node != "" {
		s += " at " + o.Node + ":"
	}
	switch {
	case o.Kind == List && o.Listing != nil:
		s += fmt.Sprintf(" delimiter %q after %q: %d pages", o.Listing.Delimiter, o.Listing.After, len(o.Listing.Pages))
	case o.Kind.isRead() && o.Absent:
		s += " absent"
	case o.CopySource != "":
		s += fmt.Sprintf(" copy of %q, etag %s", o.CopySource, o.ETag)
	case o.Value != 0:
		s += fmt.Sprintf(" %s, %d bytes", o.Value, o.Size)
	case o.ETag != "":
		s += " etag " + o.ETag
	}
	s += " " + o.Outcome.String()
	if o.Level != "" {
		s += " " + string(o.Level)
	}
	for _, more := range []string{o.Mismatch, o.Note} {
		if more != "" {
			s += " (" + more + ")"
		}
	}
	return s
}

// History is a list of operations in order of their calls. The zero value is empty and ready.
type History struct {
	Ops []Op
	// RepeatsWrites is set for a store in which a write below the level Monotonic may take effect twice, as in granary
	// before feature level 8.
	RepeatsWrites bool

	events int64
}

// Tick allocates the next event number, a logical timestamp that orders the calls and returns of the history.
func (h *History) Tick() int64 {
	h.events++
	return h.events
}

// Begin records the call of an operation and returns its index. Its outcome is unknown until End.
func (h *History) Begin(now time.Duration, op Op) int {
	op.Call = h.Tick()
	op.Return = Never
	op.CalledAt = now
	op.Outcome = Unknown
	h.Ops = append(h.Ops, op)
	return len(h.Ops) - 1
}

// End records the return of an operation. The caller writes its result into Ops[i], before or after.
func (h *History) End(now time.Duration, i int, o Outcome) {
	op := &h.Ops[i]
	op.Return = h.Tick()
	op.ReturnedAt = now
	op.Outcome = o
}

// FormatKeyOps returns one line of text for each operation on a key, including listings that cover it, in
// call order.
func (h *History) FormatKeyOps(key string) []string {
	var lines []string
	for i := range h.Ops {
		op := &h.Ops[i]
		if (op.Key == key && op.Kind != List) || (op.Kind == List && op.Listing != nil && op.Listing.coversKey(key)) {
			lines = append(lines, fmt.Sprintf("#%d %s", i, op))
		}
	}
	return lines
}

// CountOutcome returns the number of operations in the history with outcome o.
func (h *History) CountOutcome(o Outcome) int {
	n := 0
	for i := range h.Ops {
		if h.Ops[i].Outcome == o {
			n++
		}
	}
	return n
}
