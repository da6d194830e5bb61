package replica

import (
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/table/merkle"
)

// TableDef describes a table whose rows are values of type T. A minimal table sets ID, Name, Kind, PKLen and
// Join. Each embedded group of hooks enables one optional feature.
//
// Hooks must be deterministic. They may read and change only the transaction that they are given.
type TableDef[T any] struct {
	// ID identifies the table in keys and messages, and Name in errors and reports.
	ID   TableID
	Name string
	// Kind labels the encoding of stored rows, which are written in its newest version; see package codec.
	Kind codec.Kind
	// PKLen is the length of the partition key in bytes.
	PKLen int
	// Global replicates every row to every node. The partition key is then GlobalPK.
	Global bool
	// Derived marks rows that depend on other rows: they are dependents (see DependentHooks), or a replica wrote them
	// while merging another row. Anti-entropy does not compare them separately.
	Derived bool
	// Join returns the least upper bound of two rows. It must be commutative, associative and idempotent, and
	// may reuse its arguments.
	Join func(a, b T) T
	// Stamp returns the newest timestamp that a later change of the row must exceed. It may be nil if there
	// is no such timestamp, or if Newest, Head or Last returns it.
	Stamp func(T) hlc.Stamp
	// Index, if not nil, returns the entries of a row in the table's node-local secondary index, which
	// Table.ScanIndex reads. No two entries under a partition key may be equal.
	Index func(sort []byte, v T) [][]byte
	// Clone, if not nil, returns a copy of a row that shares only immutable memory with the original. The table then
	// caches a few rows in decoded form, which pays if copying them is much cheaper than decoding them.
	Clone func(T) T
	// View, if not nil, is a faster decoder for reads, whose result may alias row. It must accept only what the codec
	// accepts, with an equal result, and may leave any row to the codec by returning false; see Cursor.
	View func(row []byte) (v T, ok bool)

	VoteHooks[T]
	ListHooks[T]
	DependentHooks[T]
	GCHooks[T]
	BirthHooks[T]
	TxHooks[T]
	SpaceHooks[T]
}

// VoteHooks let replicas agree on the order of the writes of a row. Head alone enables voting on plain writes
// (see package quorum). Conditional writes need Decided, Decide, and either Head or Last.
type VoteHooks[T any] struct {
	// Head returns the position of the row's state in the order that replicas vote on.
	Head func(T) Head
	// Last returns the head of the last conditional write, in a table without Head. In such a table a plain
	// write does not replace the conditional one: both are kept.
	Last func(T) Head
	// Amends is for a table with Last in which the conditional writes of a row amend a value, and another value can
	// replace that one with all its amendments. It returns the head of the amended value, or zero if Last orders the
	// row's state among all others.
	Amends func(T) Head
	// Decided returns the highest completed ballot: any state that it or a lower ballot decided is in the
	// row, or older than the row. Decide returns the row with that ballot raised.
	Decided func(T) Ballot
	Decide  func(T, Ballot) T
	// Versioned reports whether the state remains as a version, in a row of its own, after a later write has replaced
	// it. A replica must store that row when the state becomes its newest. Versioned is nil if there are no versions.
	Versioned func(T) bool
	// Lasted returns the position of the newest lasting proposal that was decided. Join must preserve it,
	// like Decided, when a plain write replaces the state. It is nil in a table without lasting proposals.
	Lasted func(T) ChainPosition
	// Standings is set if clients read the rows monotonically, so that replicas keep a Standing for each.
	Standings bool
}

// ListHooks select the rows and fields that appear in listings. Without them a listing returns every row in
// full.
type ListHooks[T any] struct {
	// Live reports whether listings include the row.
	Live func(T) bool
	// Summary appends to dst the projection of an encoded row, which lacks the fields that listings omit, and
	// returns the result of Live; see PickSubset and PickUint. Replicas project before the coordinator joins, so it
	// must keep the fields that Join and Live depend on, in particular timestamps and IDs: the join of two
	// projections and the projection of the join must look the same in a listing.
	Summary func(dst, row []byte) (projected []byte, live bool, err error)
	// Unfinished reports whether a projected row that is not live records a deletion that readers must finish.
	// Listings report the sort keys of such rows, and never replace them with a digest.
	Unfinished func(row []byte) bool
	// Foldable returns the length of the leading part of a sort key in which listings search for delimiters;
	// the default is the whole key. If a prefix lies in the foldable part of one sort key, it must do so in
	// every sort key that begins with it.
	Foldable func(sort []byte) int
	// Skip hides rows that belong to another row. It returns nil if listings may include the sort key, and
	// otherwise the greater sort key at which they continue. It does not depend on values, so all replicas
	// skip the same rows.
	Skip func(sort []byte) []byte
	// Originals, if not nil, lets a listing include the rows of another table that have yet to be converted into rows
	// of this one; see GCHooks.ConvertedFrom. It cannot be combined with Skip.
	Originals *Originals
}

// Originals describes the rows of another table that may be converted into rows of a table. A listing shows an original
// unconverted, under the sort key that the conversion would give it. Join and Live must therefore treat its projection
// like that of the converted row.
type Originals struct {
	// Table holds the originals, among other rows. It has the same partition keys, and supports conditional writes.
	Table Schema
	// IsOriginal reports whether a projected row of Table is an original.
	IsOriginal func(row []byte) bool
	// ConvertedSort returns the sort key that an original gets by its conversion. It must preserve the order.
	ConvertedSort func(original []byte) []byte
	// FirstSortFrom returns the lowest sort key of Table whose ConvertedSort is at least bound, which may be any
	// bytes. The result is never nil.
	FirstSortFrom func(bound []byte) []byte
}

// DependentHooks tie a row to its dependents: rows of Derived tables with the same partition key, such as the content
// of an object. Dependents are replicated before their row in the same batch, and the row's digest covers them.
type DependentHooks[T any] struct {
	// Dependents calls f for each dependent of a row that this replica stores. whole reports whether none is missing.
	Dependents func(r *Reader, at Address, v T, f func(Row)) (whole bool, err error)
	// DependentOf is the inverse of Dependents, and is set on the table of the dependents. It returns the local keys of
	// the rows that need the dependent at an address.
	DependentOf func(r *Reader, at Address) (keys [][]byte, err error)
	// Immutable reports whether a dependent is the only value that its address can ever have, so that a single copy
	// suffices to repair it. It is optional, and is set on the table of the dependents.
	Immutable func(T) bool
	// IsAbandoned reports whether no row needs a dependent, and nothing would ever remove it. The row scrub then calls
	// OnAbandoned. Both are optional, and are set together on the table of the dependents.
	IsAbandoned func(r *Reader, at Address) (bool, error)
	OnAbandoned func(tx *Tx, at Address) error
}

// GCHooks enable the garbage collection of tombstones. Newest and Tombstone must be set together; without them
// rows are never collected. Global tables use BirthHooks instead.
type GCHooks[T any] struct {
	// Newest returns the newest timestamp in a row. A join must never be older than its arguments.
	Newest func(T) hlc.Stamp
	// Oldest returns the oldest timestamp in a row. It defaults to Newest.
	Oldest func(T) hlc.Stamp
	// Tombstone reports whether the row only records a deletion, and so may be removed once it is old enough.
	Tombstone func(T) bool
	// Above returns the part of a row that is newer than a GC watermark, and whether there is any. That part
	// survives where a tombstone up to the watermark was already collected. By default a row survives in full
	// if its oldest timestamp is newer than the watermark, and is dropped otherwise.
	Above func(T, hlc.Stamp) (above T, left bool)
	// Retain reports whether other rows of this replica still need a tombstone, which postpones its removal.
	Retain func(r *Reader, at Address, v T) (bool, error)
	// AcceptRetained lets anti-entropy restore a missing tombstone below the purge mark if Retain would keep it. Set it
	// only if Retain's answer shows that this replica cannot have purged the row in a later state.
	AcceptRetained bool
	// OnCollect runs in the transaction that removes a collected row. It may merge a part of the row again,
	// which the next transaction then removes.
	OnCollect func(tx *Tx, at Address, old T) error
	// ConvertedFrom is for rows that the OnMerge hook of another table creates from an overwritten state, with the head
	// of that state. It returns the row that holds the state until then, or a nil sort key for any other row. Both
	// tables must support conditional writes.
	ConvertedFrom func(sort []byte) (table TableID, original []byte)
	// ConvertedTo is the counterpart of ConvertedFrom in the other table. It returns the row into which OnMerge
	// converts a state that the encoded row overwrites, or a nil sort key if that row causes no conversion.
	ConvertedTo func(sort, row []byte) (table TableID, converted []byte)
}

// TxHooks enforce a table's constraints and keep dependent rows up to date. Each is optional, and runs in the
// transaction that changes or checks the row.
type TxHooks[T any] struct {
	// Validate may reject a coordinator's write before it is merged. old is nil if the row does not exist.
	// Rows from other replicas are never rejected.
	Validate func(tx *Tx, at Address, old *T, in T) error
	// OnMerge runs after in, from any sender, was merged into old (nil for a new row) to give joined.
	OnMerge func(tx *Tx, at Address, old *T, in, joined T) error
	// OnRepair runs after an unreadable row was replaced by is, or removed if is is nil. The old value and
	// the effects of OnMerge for it are unknown. If another row is unreadable too, OnRepair may return its
	// ErrUnreadable, and the repair of that row completes the work.
	OnRepair func(tx *Tx, at Address, is *T) error
	// OnLoss, if not nil, runs instead of OnRepair after the removal of a row that no replica can read. It may
	// rebuild the row from other rows, and may return ErrUnreadable as OnRepair does.
	OnLoss func(tx *Tx, at Address) error
	// Replaceable reports whether a client may overwrite or delete a row that cannot be repaired. If it is nil, only
	// an operator can discard such a row.
	Replaceable func(r *Reader, at Address) bool
	// OnMove runs after the removal of a row that a layout migration has moved to other nodes. was is zero if
	// the row was unreadable.
	OnMove func(tx *Tx, at Address, was T) error
	// Verify checks the invariants of a stored row that its encoding does not enforce. Check calls it.
	Verify func(r *Reader, at Address, v T) error
}

// SpaceHooks account for the storage that rows use. Each is optional.
type SpaceHooks[T any] struct {
	// Data reports whether a row carries content, which a client cannot add while the node is full.
	Data func(T) bool
	// Growth classifies an incoming row for a node that is out of space. stored is nil if the row is missing. By
	// default, a row with content is AddsData, and any other is AddsRecord if it is missing, and otherwise InPlace.
	Growth func(stored *T, in T) Growth
	// Usage returns the counters that an encoded row contributes to Store.LocalUsage. It runs on every change,
	// so it should extract fields with PickUint instead of decoding the row.
	Usage func(sort, row []byte) merkle.Usage
}
