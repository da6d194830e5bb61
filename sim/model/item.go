package model

import (
	"cmp"
	"slices"
)

// Requests for one K2V item, whose Key is its partition key, a slash and its sort key. A batch or a PollRange counts as
// one request for each item.
const (
	InsertItem  Kind = "InsertItem"
	DeleteItem  Kind = "DeleteItem" // writes a tombstone
	InsertBatch Kind = "InsertBatch"
	DeleteBatch Kind = "DeleteBatch" // reads the item and, if it is live, deletes it with the token of that read
	ReadItem    Kind = "ReadItem"
	ReadBatch   Kind = "ReadBatch"
	PollItem    Kind = "PollItem"
	PollRange   Kind = "PollRange" // its response is the client's copy of the item after the poll
)

// ReadIndex counts the items of all partition keys of a bucket.
const ReadIndex Kind = "ReadIndex"

// Error codes of polls.
const (
	MarkerExpired = "MarkerExpired"
	NotModified   = "NotModified"
)

// Tombstone is the data of a deletion.
const Tombstone = "null"

// Value is the result of one write. Responses show only its data, and equal data only once.
type Value struct {
	Write int // identifies the write among those of its item
	Data  string
}

// Live reports whether the value is not a tombstone.
func (v Value) Live() bool { return v.Data != Tombstone }

// Item is the state of a K2V item, as described in docs/reference/k2v.md. The zero value has never been written.
//
// The model does not interpret causality tokens. A token stands for the Item that its read has returned.
type Item struct {
	Written  []Value // ordered by Write
	Replaced []Value // those of Written that a later write has replaced
}

// Values returns the concurrent values, which a read returns.
func (i Item) Values() []Value {
	return slices.DeleteFunc(slices.Clone(i.Written), func(v Value) bool { return slices.Contains(i.Replaced, v) })
}

// Live reports whether the item has a value other than a tombstone. Such an item prevents the deletion of its bucket.
func (i Item) Live() bool { return slices.ContainsFunc(i.Values(), Value.Live) }

// Write adds a value, which replaces exactly those that the read of the token has returned.
func (i Item) Write(v Value, token Item) Item {
	return i.Join(Item{Written: union(token.Written, []Value{v}), Replaced: token.Written})
}

// Join returns the state after the writes of both items. The order of writes does not matter.
func (i Item) Join(o Item) Item {
	return Item{Written: union(i.Written, o.Written), Replaced: union(i.Replaced, o.Replaced)}
}

func union(a, b []Value) []Value {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y Value) int { return cmp.Compare(x.Write, y.Write) })
	return slices.Compact(all)
}

// CoveredBy reports whether the read of the token has returned all of the item's values. PollItem waits while it has.
func (i Item) CoveredBy(token Item) bool {
	return !slices.ContainsFunc(i.Values(), func(v Value) bool { return !slices.Contains(token.Written, v) })
}

// Satisfies reports whether the condition of a write holds. If it does, the write replaces all values. token is that of
// If-Match.
func (i Item) Satisfies(r *Request, token Item) bool {
	if r.IfNoneMatch {
		return !i.Live()
	}
	return i.CoveredBy(token)
}

// IndexEntry is what ReadIndex reports for a partition key. One without live items is omitted.
type IndexEntry struct {
	PartitionKey string
	Entries      int // live items
	Conflicts    int // items with several values
	Values       int // values other than tombstones
	Bytes        int // their total size
}

// Count adds an item for which a read returns the given data.
func (e *IndexEntry) Count(values []string) {
	live := slices.DeleteFunc(slices.Clone(values), func(data string) bool { return data == Tombstone })
	if len(live) > 0 {
		e.Entries++
	}
	if len(values) > 1 {
		e.Conflicts++
	}
	for _, data := range live {
		e.Values++
		e.Bytes += len(data)
	}
}
