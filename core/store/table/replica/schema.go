package replica

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// ID names a table in local keys and on the wire. All codes are given out below.
type ID uint8

// The tables of a node. A released code keeps its meaning.
const (
	Object    ID = 1
	Garbage   ID = 2
	Content   ID = 3
	Version   ID = 4
	BlockRef  ID = 5
	Upload    ID = 6
	WriteLock ID = 7
	Counter   ID = 8
	K2VItem   ID = 9
	K2VIndex  ID = 10
	Bucket    ID = 11
	Key       ID = 12
	File      ID = 15
	Token     ID = 16
	Change    ID = 17
)

// Address names a row inside its table.
type Address struct {
	PK   []byte // partition key, of the table's fixed length
	Sort []byte
}

// Table is a registered Def.
type Table[T any] struct {
	def Def[T]
	cut bool // rows have parts of several ages, which Def.Above separates
}

// Schema is a Table of any row type. Rows are as in Row.Value, stored rows as in the kv store. Its methods do
// what the functions of Def do, or say whether there are any.
type Schema interface {
	ListSchema
	// Describe returns the table's code, its name, and the length of its partition key.
	Describe() (id ID, name string, pkLen int)
	// Voted reports whether replicas vote on rows, and Ages whether rows can be tombstones that go.
	Voted() bool
	Ages() bool
	// Global and Derived are as in Def.
	Global() bool
	Derived() bool
	Head(row []byte) (Head, error)
	// Conditional reports whether rows are written under conditions.
	Conditional() bool
	// State returns the state of a row, and Decide raises the decided ballot of a row. nil stands for a
	// missing row.
	State(row []byte) (State, error)
	Decide(row []byte, b Ballot) ([]byte, error)
	// Age returns the newest stamp in a row, and whether the row is a tombstone.
	Age(row []byte) (newest hlc.Stamp, tombstone bool, err error)
	// Retain reports whether a tombstone must stay at any age.
	Retain(r kv.Reader, key []byte) (bool, error)
	Parts(r *Reader, at Address, row []byte, f func(Row)) (whole bool, err error)
	PartOf(r *Reader, at Address) (table ID, sort []byte, needed bool, err error)
	// Unseal returns the row in a stored one, as a slice of it.
	Unseal(stored []byte) ([]byte, error)
	// Page appends to dst the part of a stored row that listings need.
	Page(dst, stored []byte) (row []byte, live bool, err error)
	Skip(sort []byte) []byte
	// Replace stores value in place of an unreadable row, or removes the row if value is nil.
	Replace(tx *Tx, key, stored, value []byte) error

	at(key []byte) Address
	apply(tx *Tx, at Address, in []byte) (quorum.Answer, error)
	check(tx *Tx, at Address, in []byte) error
	// checkStamp refuses a row of another node that no later write could exceed soon.
	checkStamp(clock *hlc.Clock, row []byte) error
	drop(tx *Tx, key, stored []byte) error
	collect(tx *Tx, key []byte) error
	mirror(tx *Tx, key []byte, mark hlc.Stamp, atSource bool) (left bool, err error)
	digestOf(key, stored []byte) merkle.Digest
	verify(r *Reader, at Address, stored []byte) error
}

// Registry holds the tables of a node by ID. It is filled before the node starts and only read afterwards.
type Registry struct {
	tables [256]Schema
	global []rowkey.Range // of the global tables, in order
}

// Register adds a table and returns it. It panics if the code is taken.
func Register[T any](r *Registry, def Def[T]) *Table[T] {
	t := &Table[T]{def: def, cut: def.Above != nil}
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
	if def.Global {
		r.global = append(r.global, globalRange(def.ID))
		slices.SortFunc(r.global, compareRanges)
	}
	return t
}

// Schema returns the table with a code.
//
// Errors: ErrUnknownTable.
func (r *Registry) Schema(id ID) (Schema, error) {
	if s := r.tables[id]; s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("table %d: %w", id, ErrUnknownTable)
}

// Aging returns the tables whose rows may be tombstones that are collected.
func (r *Registry) Aging() (all []Schema) {
	for _, s := range r.tables {
		if s != nil && s.Ages() {
			all = append(all, s)
		}
	}
	return all
}

// Locate returns the table and the address of the row at a local key, as slices of the key.
//
// Errors: ErrMalformedRow, ErrUnknownTable.
func (r *Registry) Locate(key []byte) (s Schema, at Address, err error) {
	if len(key) < rowkey.GroupLen || key[0] != rowkey.First {
		return nil, at, fmt.Errorf("local key %.80x: %w", key, ErrMalformedRow)
	}
	if s, err = r.Schema(ID(rowkey.Table(key))); err != nil {
		return nil, at, err
	}
	_, name, n := s.Describe()
	if len(key) < rowkey.GroupLen+n {
		return nil, at, fmt.Errorf("table %s: local key %.80x: %w", name, key, ErrMalformedRow)
	}
	return s, addressIn(key, n), nil
}

func addressIn(key []byte, pkLen int) Address {
	return Address{PK: key[rowkey.GroupLen : rowkey.GroupLen+pkLen], Sort: key[rowkey.GroupLen+pkLen:]}
}

// Kinds of errors, for errors.Is.
var (
	ErrUnknownTable = errors.New("unknown table")
	ErrMalformedRow = errors.New("malformed row")
	// ErrFull means that a node has no room for more data. It changed nothing.
	ErrFull = rpc.RegisterError("table.full", errors.New("disk full"))
)

// Row is a row as it travels between nodes. Value is the codec encoding of the table's row type.
type Row struct {
	Table ID     `cbor:"1,keyasint"`
	Sort  []byte `cbor:"2,keyasint"`
	Value []byte `cbor:"3,keyasint"`
}

// Row encodes a row for a write.
func (t *Table[T]) Row(sort []byte, v T) (Row, error) {
	value, err := codec.Marshal(v)
	if err != nil {
		return Row{}, fmt.Errorf("table %s: row %x: %w", t.def.Name, sort, err)
	}
	return Row{Table: t.def.ID, Sort: sort, Value: value}, nil
}

// Decode reads a row's value.
func (t *Table[T]) Decode(value []byte) (T, error) {
	var v T
	if err := codec.Unmarshal(value, &v); err != nil {
		return v, fmt.Errorf("table %s: %w: %w", t.def.Name, ErrMalformedRow, err)
	}
	return v, nil
}

// ID returns the table's code.
func (t *Table[T]) ID() ID { return t.def.ID }

// at returns the address of the table's row at a local key.
func (t *Table[T]) at(key []byte) Address { return addressIn(key, t.def.PKLen) }

// Describe implements Schema.
func (t *Table[T]) Describe() (ID, string, int) { return t.def.ID, t.def.Name, t.def.PKLen }

// Global implements Schema.
func (t *Table[T]) Global() bool { return t.def.Global }

// Voted implements Schema.
func (t *Table[T]) Voted() bool { return t.def.Head != nil }

// Ages implements Schema.
func (t *Table[T]) Ages() bool { return t.def.Newest != nil }

// Derived implements Schema.
func (t *Table[T]) Derived() bool { return t.def.Derived }

// Head returns the state of an encoded row that replicas vote on.
func (t *Table[T]) Head(row []byte) (Head, error) {
	v, err := t.Decode(row)
	if err != nil {
		return Head{}, err
	}
	return t.def.Head(v), nil
}

// Blank implements ListSchema.
func (t *Table[T]) Blank(row []byte) bool {
	if !t.Voted() {
		return false
	}
	h, err := t.Head(row)
	return err == nil && h == Head{}
}

// Parts calls f for the parts of an encoded row that are here.
func (t *Table[T]) Parts(r *Reader, at Address, row []byte, f func(Row)) (whole bool, err error) {
	if t.def.Parts == nil {
		return true, nil
	}
	v, err := t.Decode(row)
	if err != nil {
		return false, err
	}
	return t.def.Parts(r, at, v, f)
}

// Join implements ListSchema.
func (t *Table[T]) Join(a, b []byte) ([]byte, error) {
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

// ListSchema is the part of a table that listings need.
type ListSchema interface {
	// Join merges two projected rows.
	Join(a, b []byte) ([]byte, error)
	// Shown reports whether a listing shows a projected row.
	Shown(row []byte) (bool, error)
	// Foldable returns the length of the part of a sort key in which delimiters count.
	Foldable(sort []byte) int
	// Settled reports whether a projected row is a tombstone that some replicas have removed. purged is the
	// newest purge mark of a replica.
	Settled(row []byte, purged hlc.Stamp) bool
	// Blank reports whether a projected row has a zero head: no reader sees it, and replicas may refuse it.
	Blank(row []byte) bool
}
