package table

import (
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// What tables are made of, and what their hooks get. Package replica has it, since it runs the hooks.
type (
	// Def describes a table, with its hooks.
	Def[T any] = replica.Def[T]
	// Table is a registered Def.
	Table[T any] = replica.Table[T]
	// Registry holds the tables of a node.
	Registry = replica.Registry
	// ID names a table in keys and messages.
	ID = replica.ID
	// Row is a row as it travels between nodes.
	Row = replica.Row
	// Address names a row inside its table.
	Address = replica.Address
	// Head orders the states of a voted row.
	Head = replica.Head
	// Ballot orders the attempts to decide which state follows another one.
	Ballot = replica.Ballot
	// Chain is the place of a conditional write behind a plain one.
	Chain = replica.Chain
	// Position identifies a conditional write.
	Position = replica.Position
	// RowQuery names a row that may be written under conditions, and the read of it.
	RowQuery = replica.RowQuery
	// Query is a named read of a row with what belongs to it.
	Query = replica.Query
	// Field names a field that replica.Pick keeps.
	Field = replica.Field
	// Reader reads the rows of one partition key that this node has.
	Reader = replica.Reader
	// Tx changes the rows of one partition key that this node has.
	Tx = replica.Tx
	// Batch is rows that travel together.
	Batch = replica.Batch
	// Refusal is a replica's refusal of a write.
	Refusal = replica.Refusal
	// Origin is who brings a row to a replica.
	Origin = replica.Origin
	// Usage is what rows stand for.
	Usage = merkle.Usage
)

// The tables of a node.
const (
	Object    = replica.Object
	Garbage   = replica.Garbage
	Content   = replica.Content
	Version   = replica.Version
	BlockRef  = replica.BlockRef
	Upload    = replica.Upload
	WriteLock = replica.WriteLock
	K2VItem   = replica.K2VItem
	K2VIndex  = replica.K2VIndex
	Bucket    = replica.Bucket
	Key       = replica.Key
	File      = replica.File
	Token     = replica.Token
	Change    = replica.Change
)

// Who brings a row to a replica.
const (
	Coordinator = replica.Coordinator
	WriteBack   = replica.WriteBack
	ReadRepair  = replica.ReadRepair
	AntiEntropy = replica.AntiEntropy
	Unsynced    = replica.Unsynced
	Bootstrap   = replica.Bootstrap
	Learned     = replica.Learned
)

// Deadlines.
const (
	// WriteTimeout is the deadline of a write whose context has none, and the longest deadline of any write.
	WriteTimeout = replica.WriteTimeout
	// ReadTimeout is the deadline of a read whose context has none.
	ReadTimeout = replica.ReadTimeout
)

// RefusedLate is the code of the refusal of a write that began too long ago.
const RefusedLate = replica.RefusedLate

// Kinds of errors, for errors.Is.
var (
	ErrMalformedRow = replica.ErrMalformedRow
	ErrFull         = replica.ErrFull
	ErrUnreadable   = replica.ErrUnreadable
)

// Register adds a table to a node's and returns it. It panics if the ID is taken.
func Register[T any](r *Registry, def Def[T]) *Table[T] { return replica.Register(r, def) }

// NewReader returns the rows of a partition key in a transaction.
func NewReader(r kv.Reader, pk []byte) *Reader { return replica.NewReader(r, pk) }

// GlobalPK is the one-byte partition key of all global tables. Their Defs have PKLen 1.
func GlobalPK() []byte { return replica.GlobalPK() }
