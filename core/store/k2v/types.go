package k2v

import (
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"granary/core/lib/crdt"
	"granary/core/lib/rpc"
	"granary/core/store/bucket"
)

// Limits of items and requests. Sizes are in bytes.
const (
	// KeyMax is the maximum length of a partition key or sort key.
	KeyMax = 1024
	// ValueMax is the default maximum size of a value; see Config.ValueMax.
	ValueMax = 1 << 20
	// ItemMax limits the total size of an item's concurrent values. Each replica may fill only an equal share
	// of it, so that an item fits into one message even if the replicas write it concurrently.
	ItemMax = 7 << 19
	// ValuesMax limits the number of concurrent values that one replica may write to an item.
	ValuesMax = 1000
	// BatchMax is the maximum number of writes or searches in a batch.
	BatchMax = 10_000
	// AnswerMax limits the size of an index page, and of the results of a batch of searches, except that each
	// search may return its first item. AnswerLimit is the hard limit for a batch's results; a batch that
	// exceeds it is refused.
	AnswerMax   = 8 << 20
	AnswerLimit = 64 << 20
	// PollMin, PollDefault and PollMax are the minimum, default and maximum timeout of a poll.
	PollMin     = time.Second
	PollDefault = 300 * time.Second
	PollMax     = 600 * time.Second
	// PollNow is a timeout that makes PollRange check once and return without waiting.
	PollNow time.Duration = -1
	// PollsMax is the maximum number of polls that may wait on one node.
	PollsMax = 10_000
)

// Sentinel errors, for use with errors.Is.
var (
	// ErrNoSuchItem means that an item was never written, or was deleted and its tombstone has been purged.
	ErrNoSuchItem = errors.New("no such item")
	// ErrInvalid means that a request is invalid. The error message gives the reason.
	ErrInvalid = rpc.RegisterError("k2v.invalid", errors.New("invalid request"))
	// ErrFull means that an item's concurrent values exceed the limit on their number or total size.
	ErrFull = rpc.RegisterError("k2v.item_full", errors.New("item full"))
	// ErrNoChanges means that a poll timed out without any change.
	ErrNoChanges = errors.New("nothing new")
	// ErrMarkerExpired means that tombstones newer than a PollRange marker may have been purged. The client
	// must read the range again without a marker.
	ErrMarkerExpired = errors.New("the marker has expired because deletions after it may have been purged: poll " +
		"again without a marker")
	// ErrTooManyPolls means that PollsMax polls are already waiting on this node.
	ErrTooManyPolls = errors.New("too many polls are waiting on this node")
)

// KeptError holds the sort keys, at least one, that bucket replication has left out because of the
// OriginalTime of their items at the destination.
type KeptError []string

// Error names the first item.
func (e KeptError) Error() string {
	return fmt.Sprintf("item %.80q: it was written or restored later at the destination, and is kept: delete it "+
		"there or write it again at the source, or copy it back if that value is the right one", e[0])
}

// Value is one of the concurrent values of an item. Bytes is nil if Deleted.
type Value struct {
	Deleted bool
	Bytes   []byte
}

// Item is the client's view of a K2V item: its concurrent values and their causal context.
type Item struct {
	SortKey string
	Values  []Value
	Context crdt.Context
	// OriginalTime is the time of the newest live value that was written without Write.IsCopy, in Unix milliseconds.
	// It is 0 if there is none, or without Search.OriginalTimes.
	OriginalTime uint64
}

// Live reports whether the item has a value other than a deletion.
func (i Item) Live() bool {
	return slices.ContainsFunc(i.Values, func(v Value) bool { return !v.Deleted })
}

// Key identifies an item.
type Key struct {
	Bucket bucket.BucketID
	PK, SK string
}

// String describes the item for error messages.
func (k Key) String() string { return fmt.Sprintf("item %.80q of partition %.80q", k.SK, k.PK) }

// CheckKey validates a partition key or sort key. field is the name to use for it in the error.
func CheckKey(field, key string) error {
	switch {
	case key == "" || len(key) > KeyMax:
		return invalidf("%s: %d bytes; want 1 to %d", field, len(key), KeyMax)
	case !utf8.ValidString(key):
		return invalidf("%s: not valid UTF-8", field)
	}
	return nil
}

// invalidError is an ErrInvalid with a message that names the invalid field.
type invalidError string

// Error implements error.
func (e invalidError) Error() string { return string(e) }

// Is reports whether target is ErrInvalid.
func (e invalidError) Is(target error) bool { return target == ErrInvalid }

func invalidf(format string, args ...any) error { return invalidError(fmt.Sprintf(format, args...)) }

// itemOf converts the stored state of an item into an Item.
func itemOf(sk []byte, d crdt.DVVS) Item {
	i := Item{SortKey: string(sk), Context: d.Context()}
	for _, v := range d.DistinctValues() {
		value := Value{Deleted: v.Deleted, Bytes: v.Bytes}
		if !v.Deleted && value.Bytes == nil {
			value.Bytes = []byte{}
		}
		i.Values = append(i.Values, value)
	}
	return i
}
