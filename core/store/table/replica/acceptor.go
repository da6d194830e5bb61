package replica

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/rowkey"
)

// Acceptor is a replica's Paxos acceptor state for the successor of a row's current state. It is stored only
// while a conditional write of the row is pending.
// Source: ../internal/conditional/DESIGN.md; CASPaxos (Rystsov, 2018).
type Acceptor struct {
	// Promised is the highest promised ballot. Proposals with a lower ballot are rejected.
	Promised Ballot    `cbor:"1,keyasint"`
	Accepted *Proposal `cbor:"2,keyasint,omitempty"`
	// Query is the read that returns the row. Another node needs it to recover the write if its coordinator
	// fails.
	Query Query `cbor:"3,keyasint"`
}

// Query names a registered fetch function and its arguments. It reads a row together with its dependent rows.
type Query struct {
	Name string `cbor:"1,keyasint"`
	Args []byte `cbor:"2,keyasint"`
}

// Proposal is the Paxos value of a conditional write: a candidate successor of the state Head.Replaced.
type Proposal struct {
	Ballot Ballot `cbor:"1,keyasint"` // ballot under which the proposal was accepted
	Head   Head   `cbor:"2,keyasint"`
	Rows   []Row  `cbor:"3,keyasint,omitempty"` // the row batch, the voted row last
	// Fast is set if the proposal was accepted without a Prepare phase. Such a proposal is decided only if
	// every replica accepts it.
	// Source: Fast Paxos (Lamport, 2006), with all replicas as the fast quorum.
	Fast bool `cbor:"4,keyasint,omitempty"`
	// Lasting is set if the rows that precede the voted row in Rows remain valid after a plain write has
	// replaced the voted row. It was set only below feature level 3; see lasting.go.
	Lasting bool `cbor:"5,keyasint,omitempty"`
}

// Size returns the approximate size of the proposed rows in bytes.
func (p *Proposal) Size() (n int64) {
	for _, row := range p.Rows {
		n += int64(len(row.Value) + len(row.Sort) + 16)
	}
	return n
}

var kindAcceptor = codec.Register(0x24, 1, "row acceptor")

// keyAcceptor is the key prefix of Acceptor records. It is followed by the row's local key.
var keyAcceptor = []byte(keyspace.RowAcceptor)

func acceptorKey(row []byte) []byte { return append(bytes.Clone(keyAcceptor), row...) }

func loadAcceptor(r kv.Reader, row []byte) (a Acceptor, pending bool, err error) {
	stored := r.Get(acceptorKey(row))
	if stored == nil {
		return a, false, nil
	}
	if a, err = codec.Load[Acceptor](bytes.Clone(stored), kindAcceptor); err != nil {
		err = fmt.Errorf("acceptor of row %.160x: %w", row, err)
	}
	return a, true, err
}

func (a *Acceptor) put(w kv.Writer, row []byte) error {
	sealed, err := codec.Seal(kindAcceptor, 1, a)
	if err == nil {
		w.Put(acceptorKey(row), sealed)
	}
	return err
}

// Acceptor returns the local Paxos acceptor of a row. pending is false if the row has no conditional write in
// progress.
func (r *Reader) Acceptor(id TableID, sort []byte) (a Acceptor, pending bool, err error) {
	return loadAcceptor(r.kv, r.KeyOf(id, sort))
}

// RowQuery identifies a row that supports conditional writes, and the query that reads it.
type RowQuery struct {
	Table TableID `cbor:"1,keyasint"`
	PK    []byte  `cbor:"2,keyasint,omitempty"`
	Sort  []byte  `cbor:"3,keyasint"`
	// Query must return the row with its dependents, even if the caller does not need those. A recovery or a write-back
	// sends its result to replicas that may have neither.
	Query Query `cbor:"4,keyasint"`

	// RowOnlyArgs, if not nil, are arguments with which the query returns the row alone. A read uses them
	// while it has nothing to write. They are not sent as part of a RowQuery.
	RowOnlyArgs []byte `cbor:"-"`
}

// EachPending calls f for each row in a key range that has a pending conditional write, until f returns
// false. It skips the acceptors that it cannot read, and returns the error of one of them at the end.
func (r *Registry) EachPending(at kv.Reader, in rowkey.Range, f func(RowQuery, Acceptor) bool) (failed error) {
	at.Ascend(acceptorKey(in.Lo), acceptorKey(in.Hi), func(k, stored []byte) bool {
		key := bytes.Clone(k[len(keyAcceptor):])
		a, err := codec.Load[Acceptor](bytes.Clone(stored), kindAcceptor)
		if err != nil {
			failed = fmt.Errorf("acceptor of row %.160x: %w", key, err)
			return true
		}
		s, address, err := r.ParseKey(key)
		if err != nil {
			failed = err
			return true
		}
		id, _, _ := s.Describe()
		return f(RowQuery{Table: id, PK: address.PK, Sort: address.Sort, Query: a.Query}, a)
	})
	return failed
}

// RowsWithProposals returns up to limit rows whose accepted proposals would change the sort keys [start, end) of a
// table, in the partition key pk. A nil end means no upper bound. The result includes rows of other tables, if their
// lasting proposals have additional rows in the range.
func (r *Registry) RowsWithProposals(at kv.Reader, table TableID, pk, start, end []byte, limit int) ([]RowQuery,
	error) {
	rows, err := r.findPending(at, table, pk, start, end, limit, func(p *Proposal) bool { return p != nil })
	if err != nil {
		return nil, err
	}
	others, err := r.rowsWithLastingProposals(at, table, pk, start, end, limit-len(rows))
	return append(rows, others...), err
}

// RowsWithPromises returns up to limit rows among the sort keys [start, end) of a table that have an acceptor, with or
// without a proposal.
func (r *Registry) RowsWithPromises(at kv.Reader, table TableID, pk, start, end []byte, limit int) (rows []RowQuery,
	err error) {
	return r.findPending(at, table, pk, start, end, limit, func(*Proposal) bool { return true })
}

// findPending returns up to limit rows among the sort keys [start, end) of a table whose accepted proposals match. For
// a row that has only a promise, match receives nil.
func (r *Registry) findPending(at kv.Reader, table TableID, pk, start, end []byte, limit int,
	match func(*Proposal) bool) (rows []RowQuery, err error) {
	lo, hi := NewReader(at, pk).KeyBounds(table, start, end)
	err = r.EachPending(at, rowkey.Range{Lo: lo, Hi: hi}, func(row RowQuery, a Acceptor) bool {
		if len(rows) < limit && match(a.Accepted) {
			rows = append(rows, row)
		}
		return len(rows) < limit
	})
	return rows, err
}

// DeleteAllAcceptors deletes the Paxos acceptors of a store that was restored from a copy. Their proposals may have
// been decided, deleted and purged since, and a recovery would then decide them again. The store must get a new
// identity in the same transaction, so that it does not vote before it has synced.
func DeleteAllAcceptors(w kv.Writer) { deleteAcceptors(w, 0, 0xffff) }

// deleteAcceptors deletes the Paxos acceptors of hash prefixes whose rows have moved to other nodes.
func deleteAcceptors(w kv.Writer, first, last layout.Prefix) {
	in := rowkey.RangeOfPrefixes(first, last)
	kv.DeleteRange(w, acceptorKey(in.Lo), acceptorKey(in.Hi))
}

// dropPurgedProposals discards the proposals under a hash prefix whose ballots are at or below the purge mark of the
// replica that this store has copied. They date from an earlier assignment of the prefix, and their rows may have been
// deleted and purged since. A recovery ignores them only until this store is in sync.
func (s *Store) dropPurgedProposals(w kv.Writer, p layout.Prefix, purged hlc.Stamp) error {
	var rows [][]byte
	var acceptors []Acceptor
	err := s.registry.EachPending(w, rowkey.RangeOfPrefixes(p, p), func(row RowQuery, a Acceptor) bool {
		if a.Accepted != nil && a.Accepted.Ballot.Stamp <= purged {
			a.Accepted = nil
			rows, acceptors = append(rows, NewReader(w, row.PK).KeyOf(row.Table, row.Sort)), append(acceptors, a)
		}
		return true
	})
	for i := 0; i < len(rows) && err == nil; i++ {
		err = acceptors[i].put(w, rows[i])
	}
	return err
}

// checkAcceptorRecord validates a stored Acceptor record. known is false if key belongs to another kind of record.
func checkAcceptorRecord(key, value []byte) (known bool, err error) {
	row, ok := bytes.CutPrefix(key, keyAcceptor)
	if !ok {
		return false, nil
	}
	a, err := codec.Load[Acceptor](value, kindAcceptor)
	switch {
	case err != nil:
	case len(row) < rowkey.GroupLen || row[0] != rowkey.First:
		err = errors.New("acceptor record with an invalid row key")
	case a.Accepted != nil && a.Promised.Compare(a.Accepted.Ballot) < 0:
		err = errors.New("accepted ballot is higher than the promised ballot")
	}
	return true, err
}

// checkProposed implements Schema. It applies the free space and validation checks of a coordinator's write
// to a proposed row, without storing the row.
func (t *typedTable[T]) checkProposed(tx *Tx, at Address, in []byte) error {
	incoming, err := t.Decode(in)
	if err != nil {
		return err
	}
	if err := t.checkSpaceForRow(tx, at, incoming, in); err != nil {
		return err
	}
	old, ok, err := t.Get(&tx.Reader, at.Sort)
	if err != nil {
		return err
	}
	if !ok {
		return t.validateWrite(tx, at, nil, incoming)
	}
	return t.validateWrite(tx, at, &old, incoming)
}

// completeFromProposal stores the dependents that a row lacks if this replica has accepted the row as a proposal, and
// reports whether it has all of them now. A recovery spreads only the dependents that its query has read. The row
// resolves the proposal, which may hold one of the few copies of the others.
func (t *typedTable[T]) completeFromProposal(tx *Tx, at Address, v T) (whole bool, err error) {
	if !t.SupportsConditional() {
		return false, nil
	}
	a, _, err := tx.Acceptor(t.def.ID, at.Sort)
	if err != nil {
		return false, err
	}
	if a.Accepted == nil || a.Accepted.Head != t.stateOf(v).Head {
		return false, nil
	}

	dependents := slices.DeleteFunc(a.Accepted.Rows, func(row Row) bool {
		s, err := tx.registry.Schema(row.Table)
		return err == nil && !s.Derived()
	})
	learned := *tx
	learned.SkipSpaceChecks() // the dependents only move from the acceptor to their table
	if _, err := learned.MergeFrom(Learned, dependents); err != nil {
		return false, err
	}
	return t.hasDependents(tx, at, v)
}

// pruneAcceptor runs after every merge of a row. It drops the accepted proposal once that is resolved, and
// deletes the acceptor once the promised ballot is resolved too.
func (t *typedTable[T]) pruneAcceptor(tx *Tx, key []byte, joined T) error {
	if !t.SupportsConditional() {
		return nil
	}
	a, open, err := loadAcceptor(tx.w, key)
	if err != nil {
		return err
	}
	if !open {
		return nil
	}

	state, accepted := t.stateOf(joined), a.Accepted
	if err := tx.mergeLastingRows(state, accepted); err != nil {
		return err
	}
	if a.Accepted != nil && state.HasResolved(a.Accepted) {
		a.Accepted = nil
	}

	switch {
	case a.Accepted == nil && state.Decided.Compare(a.Promised) >= 0:
		// The row's own ballot now rejects everything that the promise did.
		tx.w.Delete(acceptorKey(key))
		return nil
	case a.Accepted == accepted:
		return nil
	}
	return a.put(tx.w, key)
}
