package replica

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/space"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// TableID identifies a table in local keys and on the wire. All IDs are assigned in this package.
type TableID uint8

// Table IDs. Once released, an ID must never be reused for another table.
const (
	Object    TableID = 1
	Garbage   TableID = 2
	Content   TableID = 3
	Version   TableID = 4
	BlockRef  TableID = 5
	Upload    TableID = 6
	WriteLock TableID = 7
	K2VItem   TableID = 9
	K2VIndex  TableID = 10
	Bucket    TableID = 11
	Key       TableID = 12
	File      TableID = 15
	Token     TableID = 16
	Change    TableID = 17
	Webhook   TableID = 20
	Provider  TableID = 21

	RangeTombstone TableID = 22
)

// Address identifies a row within its table by partition key and sort key.
type Address struct {
	PK   []byte // partition key; its length is fixed per table
	Sort []byte
}

// typedTable implements Table and Schema with the hooks of a TableDef.
type typedTable[T any] struct {
	def         TableDef[T]
	splitsByAge bool // rows hold values of different ages, which the Above hook separates
	// lastLargeRecord is the length and checksum of the latest large record that Unseal accepted.
	lastLargeRecord atomic.Uint64
	// These are used only if the table has a Clone hook. Small rows would soon displace the large ones.
	smallRows, largeRows decodeCache[T]
}

// Schema is the type-erased form of a Table. A row argument is encoded like Row.Value, and a stored argument
// is a record as found in the kv store. Most methods call the table's hook of the same name, or report
// whether the table has that hook.
type Schema interface {
	ListSchema
	// Describe returns the table's ID, name and partition key length.
	Describe() (id TableID, name string, pkLen int)
	// Voted reports whether replicas vote on writes. Collectable reports whether the table has tombstones
	// that garbage collection removes.
	Voted() bool
	Collectable() bool
	// Global reports whether the table is replicated to every node, and Derived whether its rows depend on
	// rows of other tables; see TableDef.
	Global() bool
	Derived() bool
	Head(row []byte) (Head, error)
	// SupportsConditional reports whether the table supports conditional writes.
	SupportsConditional() bool
	// State returns the version and the Paxos state of a row, and RaiseDecidedBallot raises the row's highest
	// resolved ballot. A nil row means that the row is missing.
	State(row []byte) (PaxosState, error)
	RaiseDecidedBallot(row []byte, b Ballot) ([]byte, error)
	// AbsentRow returns the row that holds a ballot in place of a missing row, given the purge mark.
	AbsentRow(purged hlc.Stamp) ([]byte, error)
	// NewestStamp returns the newest timestamp in a row, and whether the row is a tombstone.
	NewestStamp(row []byte) (newest hlc.Stamp, tombstone bool, err error)
	// RetainsTombstone reports whether the tombstone at a local key must be kept regardless of its age.
	RetainsTombstone(r kv.Reader, key []byte) (bool, error)
	// ConvertedFrom returns the local key of the row that may be converted into the row at a local key, or nil.
	ConvertedFrom(key []byte) []byte
	// ConvertedTo returns the local key of the row that keeps a state which row has overwritten at a local key, or nil.
	ConvertedTo(key, row []byte) []byte
	Dependents(r *Reader, addressOf Address, row []byte, f func(Row)) (whole bool, err error)
	DependentOf(r *Reader, addressOf Address) (keys [][]byte, err error)
	// HasDependentMismatch reports whether a row lacks other dependents than its digest reflects, or is an abandoned
	// dependent.
	HasDependentMismatch(s *Store, r *Reader, at Address, stored []byte) (bool, error)
	// Unseal verifies the checksum and the format of a stored record, and returns the encoded row, which aliases
	// stored. Errors: codec.ErrCorrupt, codec.ErrReadFailed, ErrUnsupportedRow.
	Unseal(stored []byte) ([]byte, error)
	// CheckFormat returns ErrUnsupportedRow if a row from another node has an unknown format.
	CheckFormat(row []byte) error
	IsImmutable(row []byte) bool
	// ProjectForListing appends the listing projection of a stored row to dst.
	ProjectForListing(dst, stored []byte) (row []byte, live bool, err error)
	// HasStandings reports whether StandingOf may be called.
	HasStandings() bool
	StandingOf(stored []byte, plan migration.Plan) Standing
	SkipTarget(sort []byte) []byte
	Originals() *Originals
	// ReplaceUnreadable stores value in place of an unreadable row, or removes the row if value is nil.
	// lost is the complete row that the Merkle tree still counts under the key, or nil if that is unknown.
	ReplaceUnreadable(tx *Tx, key, stored, value, lost []byte) error
	// RemoveLost removes an unreadable row of which no replica has a readable copy.
	RemoveLost(tx *Tx, key, stored []byte) error
	IsReplaceable(r *Reader, at Address) bool

	addressOf(key []byte) Address
	// storeMark marks the row at a local key if it has the given head.
	storeMark(w kv.Writer, key []byte, head Head) error
	applyRow(tx *Tx, addressOf Address, in []byte) (quorum.WriteAnswer, error)
	checkProposed(tx *Tx, addressOf Address, in []byte) error
	// checkStamp rejects a row from another node if its timestamps are beyond the clock's horizon.
	checkStamp(horizon hlc.Stamp, row []byte) error
	correctDependentMismatch(tx *Tx, key, stored []byte) error
	dropMoved(tx *Tx, key, stored []byte) error
	collectRow(tx *Tx, key []byte) error
	removeRow(tx *Tx, key, stored []byte)
	removeCollected(tx *Tx, key []byte) error
	mirrorDeletion(tx *Tx, key []byte, mark hlc.Stamp, atSource bool, held []Head) (left bool, err error)
	digestOf(key, stored []byte) merkle.Digest
	verifyStored(r *Reader, addressOf Address, stored []byte) error
}

// Registry maps table IDs to tables. It is populated before the node starts and is read-only afterwards.
type Registry struct {
	tables [256]Schema
	global []rowkey.Range // key ranges of the global tables, sorted
	// lasting lists the tables whose proposals can carry rows that outlive the proposed state.
	lasting []TableID

	rangeTombstones Table[rangeTombstoneRow]
}

// Register adds a table to the registry and returns it. It panics if the ID is already registered.
func Register[T any](r *Registry, def TableDef[T]) Table[T] {
	t := &typedTable[T]{def: def, splitsByAge: def.Above != nil}
	if def.Newest != nil && def.Oldest == nil {
		t.def.Oldest = def.Newest
	}
	if def.Newest != nil && def.Above == nil {
		t.def.Above = func(v T, mark hlc.Stamp) (T, bool) { return v, t.def.Oldest(v) > mark }
	}
	if r.tables[def.ID] != nil {
		panic(fmt.Sprintf("table %d registered twice", def.ID))
	}
	r.tables[def.ID] = t
	if def.Lasted != nil {
		r.lasting = append(r.lasting, def.ID)
	}
	if def.Global {
		r.global = append(r.global, globalRange(def.ID))
		slices.SortFunc(r.global, compareRanges)
	}
	return t
}

// Schema returns the table with the given ID.
//
// Errors: ErrUnknownTable.
func (r *Registry) Schema(id TableID) (Schema, error) {
	if s := r.tables[id]; s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("table %d: %w", id, ErrUnknownTable)
}

// ParseKey parses a local key into the row's table and address. The address aliases key.
//
// Errors: ErrMalformedRow, ErrUnknownTable.
func (r *Registry) ParseKey(key []byte) (s Schema, at Address, err error) {
	if len(key) < rowkey.GroupLen || key[0] != rowkey.First {
		return nil, at, fmt.Errorf("local key %.80x: %w", key, ErrMalformedRow)
	}
	if s, err = r.Schema(TableID(rowkey.Table(key))); err != nil {
		return nil, at, err
	}
	_, name, n := s.Describe()
	if len(key) < rowkey.GroupLen+n {
		return nil, at, fmt.Errorf("table %s: local key %.80x: %w", name, key, ErrMalformedRow)
	}
	return s, addressFromKey(key, n), nil
}

// Unseal returns the table of a local key, and the encoded row in the record that is stored under it.
//
// Errors: those of ParseKey and Schema.Unseal.
func (r *Registry) Unseal(key, stored []byte) (s Schema, row []byte, err error) {
	if s, _, err = r.ParseKey(key); err == nil {
		row, err = s.Unseal(stored)
	}
	return s, row, err
}

func addressFromKey(key []byte, pkLen int) Address {
	return Address{PK: key[rowkey.GroupLen : rowkey.GroupLen+pkLen], Sort: key[rowkey.GroupLen+pkLen:]}
}

// Sentinel errors, for use with errors.Is.
var (
	ErrUnknownTable = fmt.Errorf("%w: unknown table", ErrUnsupportedRow)
	ErrMalformedRow = errors.New("malformed row")
	// ErrFull means that a node has too little free space for more data. The operation had no effect.
	ErrFull = space.ErrFull
)

// Row is the wire form of a row. Value is the codec encoding of the table's row type.
type Row struct {
	Table TableID `cbor:"1,keyasint"`
	Sort  []byte  `cbor:"2,keyasint"`
	Value []byte  `cbor:"3,keyasint"`
}

// EncodeRow implements Table.
func (t *typedTable[T]) EncodeRow(sort []byte, v T) (Row, error) {
	value, err := codec.Marshal(v)
	if err != nil {
		return Row{}, fmt.Errorf("table %s: row %x: %w", t.def.Name, sort, err)
	}
	return Row{Table: t.def.ID, Sort: sort, Value: value}, nil
}

// Decode implements Table.
func (t *typedTable[T]) Decode(value []byte) (T, error) {
	isCacheable, cache := t.def.Clone != nil, &t.smallRows
	if len(value) >= largeRecordBytes {
		cache = &t.largeRows
	}
	if isCacheable {
		if cached, ok := cache.find(value); ok {
			return t.def.Clone(cached), nil
		}
	}

	var v T
	if err := codec.Unmarshal(value, &v); err != nil {
		return *new(T), t.wrapDecodeError(err)
	}
	if isCacheable {
		cache.add(value, t.def.Clone(v))
	}
	return v, nil
}

// View implements Table.
func (t *typedTable[T]) View(value []byte) (T, error) {
	if t.def.View != nil {
		if v, ok := t.def.View(value); ok {
			return v, nil
		}
	}
	return t.Decode(value)
}

// ID implements Table.
func (t *typedTable[T]) ID() TableID { return t.def.ID }

// addressOf returns the row address contained in a local key of this table.
func (t *typedTable[T]) addressOf(key []byte) Address { return addressFromKey(key, t.def.PKLen) }

// Describe returns the table's ID, name and partition key length.
func (t *typedTable[T]) Describe() (TableID, string, int) { return t.def.ID, t.def.Name, t.def.PKLen }

// Global reports whether the table is replicated to every node.
func (t *typedTable[T]) Global() bool { return t.def.Global }

// Voted reports whether the table's rows carry a version, which replicas must confirm as the newest before a
// write succeeds.
func (t *typedTable[T]) Voted() bool { return t.def.Head != nil }

// Collectable reports whether the table has tombstones that garbage collection removes.
func (t *typedTable[T]) Collectable() bool { return t.def.Newest != nil }

// Derived reports whether the table's rows depend on rows of other tables, and so are not compared separately
// by anti-entropy.
func (t *typedTable[T]) Derived() bool { return t.def.Derived }

// Head returns the version of an encoded row, on which replicas vote.
func (t *typedTable[T]) Head(row []byte) (Head, error) {
	v, err := t.Decode(row)
	if err != nil {
		return Head{}, err
	}
	return t.def.Head(v), nil
}

// HasZeroHead reports whether an encoded row of a voted table has no version yet, and so is invisible to
// readers.
func (t *typedTable[T]) HasZeroHead(row []byte) bool {
	if !t.Voted() {
		return false
	}
	h, err := t.Head(row)
	return err == nil && h == Head{}
}

// Dependents calls f for each locally stored dependent of an encoded row, and reports whether all dependents are
// present.
func (t *typedTable[T]) Dependents(r *Reader, at Address, row []byte, f func(Row)) (whole bool, err error) {
	if t.def.Dependents == nil {
		return true, nil
	}
	v, err := t.Decode(row)
	if err != nil {
		return false, err
	}
	return t.def.Dependents(r, at, v, f)
}

// Join merges two encoded rows with the table's Join hook, and returns the encoded result.
func (t *typedTable[T]) Join(a, b []byte) ([]byte, error) {
	if bytes.Equal(a, b) {
		return a, nil
	}
	x, err := t.Decode(a)
	if err != nil {
		return nil, err
	}
	y, err := t.Decode(b)
	if err != nil {
		return nil, err
	}
	return codec.Marshal(t.def.Join(x, y))
}

// ListSchema is the subset of Schema that listings use.
type ListSchema interface {
	// Join merges two projected rows.
	Join(a, b []byte) ([]byte, error)
	// Visible reports whether a projected row appears in listings.
	Visible(row []byte) (bool, error)
	// IsUnfinished reports whether a projected row records a deletion that readers must finish.
	IsUnfinished(row []byte) bool
	// FoldableLen returns the length of the leading part of a sort key that is searched for delimiters.
	FoldableLen(sort []byte) int
	// BelowPurgeMark reports whether a projected row is a tombstone that some replicas may already have
	// purged. purged is the highest purge mark among the replicas.
	BelowPurgeMark(row []byte, purged hlc.Stamp) bool
	// HasZeroHead reports whether a projected row has the zero Head. Such a row is invisible to readers, and
	// replicas may refuse it.
	HasZeroHead(row []byte) bool
}
