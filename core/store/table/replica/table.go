package replica

import "granary/core/lib/kv"

// Table provides typed access to the local rows of a registered table. Create it with Register.
//
// Table has a single implementation, and is an interface only to keep builds fast. The compiler generates all
// methods of a generic struct again, for each row type, in every package that can reach the struct through the
// fields of an imported type. Behind an interface, they are compiled only where the table is registered.
type Table[T any] interface {
	// Schema returns the methods that do not depend on T. They are not embedded, because each package that can reach
	// a Table compiles a wrapper for each of its methods.
	Schema() Schema

	// ID returns the table's ID.
	ID() TableID

	// EncodeRow encodes a row for a write.
	EncodeRow(sort []byte, v T) (Row, error)

	// Decode decodes the Value of a Row.
	Decode(value []byte) (T, error)

	// View is like Decode, but the result may alias value.
	View(value []byte) (T, error)

	// Get returns the local row at sort. An unreadable row is reported as an error, never as missing.
	Get(r *Reader, sort []byte) (v T, ok bool, err error)

	// GetRow is like Get, but returns the row encoded, for sending to another node. The value aliases the store's
	// memory and is valid until the transaction ends.
	GetRow(r *Reader, sort []byte) (row Row, ok bool, err error)

	// Scan calls f for the local rows of the partition key with sort keys in [start, end), in ascending order,
	// until f returns false. A nil end means no upper bound.
	Scan(r *Reader, start, end []byte, f func(sort []byte, v T) bool) error

	// ScanRows is like Scan, but passes the rows encoded, for sending to another node. They are valid until the
	// transaction ends.
	ScanRows(r *Reader, start, end []byte, f func(Row) bool) error

	// ScanReadable is like Scan, but skips unreadable rows. It still fails on an unsupported row.
	ScanReadable(r *Reader, start, end []byte, f func(sort []byte, v T) bool) error

	// SortKeys returns the sort keys of the partition key's local rows in [start, end), in ascending order,
	// including unreadable rows. A nil end means no upper bound.
	SortKeys(r *Reader, start, end []byte) (sorts [][]byte)

	// HasRowInRange reports whether there is a local row of the partition key in [start, end), readable or not.
	HasRowInRange(r *Reader, start, end []byte) (found bool)

	// ScanIndex calls f for the partition key's entries in [start, end) of the secondary index, until f returns
	// false. No entry of a stored row is ever missing. But the entries of an unreadable row are unknown and outlive
	// it, so the caller must check each entry against its row.
	ScanIndex(r *Reader, start, end []byte, descending bool, f func(entry []byte) bool)

	// Merge joins v into the local row at sort, inside a transaction. Hooks use it to maintain rows that depend
	// on other rows.
	Merge(tx *Tx, sort []byte, v T) error

	// Drop removes the local row at sort without leaving a tombstone. It is allowed only for derived tables,
	// because anti-entropy would restore any other row.
	Drop(tx *Tx, sort []byte)

	// SetFlag sets or clears the node-local flag that marks a row for a background job. A flag may outlive its
	// row, in which case the job must clear it.
	SetFlag(tx *Tx, sort []byte, on bool)

	// FlaggedRows returns the addresses of the table's flagged rows on this node, in local key order.
	//
	// Cost: proportional to the number of flags.
	FlaggedRows(s *Store) (all []Address, err error)

	// FlaggedPage is like FlaggedRows, but returns at most limit rows. It starts at from, or at the beginning if from
	// is nil. next is the start of the following page, or nil.
	FlaggedPage(s *Store, from []byte, limit int) (page []Address, next []byte, err error)

	// IsFlagged reports whether a row is flagged on this node.
	IsFlagged(r *Reader, sort []byte) bool

	// Walk calls f for up to max local rows of the table, across all partition keys, in local key order. It
	// starts at from, or at the beginning if from is nil, and returns the key at which to continue, or nil at the
	// end. The arguments of f are valid until Walk returns.
	//
	// Errors: kv store errors; ErrUnreadable; ErrUnsupportedRow, in which case next is the key after that row.
	// Cost: one short read transaction.
	Walk(s *Store, from []byte, max int, f func(at Address, v T)) (next []byte, err error)

	// WalkUnder is like Walk, but visits only partition keys that start with pkPrefix. It first calls admit in
	// the same transaction, and fails if admit does.
	WalkUnder(s *Store, pkPrefix, from []byte, max int, admit func(kv.Reader) error,
		f func(at Address, v T)) (next []byte, err error)

	// Each calls f for every row of the table in a kv store, ordered by hash prefix, until f returns false. It
	// skips rows that cannot be decoded; Check reports them.
	Each(r kv.Reader, f func(at Address, v T) bool)

	// InsertKV adds an absent row to a kv store that is not in use by a node. It runs no hooks, and leaves the Merkle
	// tree as it is, so RebuildDigests must follow.
	InsertKV(w kv.Writer, pk, sort []byte, v T) error
}

func (t *typedTable[T]) Schema() Schema { return t }
