package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// This file fetches the replacement for a local row that fails its checksum. The read set consists of the
// replicas that currently serve the row, and R of them form a read quorum, which overlaps the quorum of every
// acknowledged write. The join of several copies is their merged state. A replica is in sync once it has copied
// all rows that the layout assigns to it.

// peerCopy is the answer of another replica to a rowRequest.
type peerCopy struct {
	*rowResponse
	sort []byte
	// dependents holds the row's first dependent, unless this replica has all of them already.
	dependents []replica.Row
	// converted holds the row that keeps an earlier state on the peer, after its first dependent; see
	// replica.GCHooks.ConvertedTo.
	converted []replica.Row
}

// peerRows holds the copies of a row on other replicas.
type peerRows struct {
	copies []peerCopy
	joined []byte // join of the copies; nil if there are none
	// complete is set if every other replica has returned the row, lacks it, cannot read it, or is listed in unsynced.
	complete bool
	unsynced []rt.NodeID // replicas that have refused the request because they are not in sync
	readers  []rt.NodeID // replicas that have returned the row, or lack it
	// awaitsRecovery is set if a conditional write of the row is pending on one of the readers, and they are enough to
	// recover it.
	awaitsRecovery bool
	// hasReadError is set if the disk of one of the replicas has failed to read its copy.
	hasReadError bool
}

// add joins a copy of a row of table s with the others.
func (p *peerRows) add(s replica.Schema, c peerCopy) (err error) {
	p.copies = append(p.copies, c)
	if p.joined == nil {
		p.joined = c.Value
	} else {
		p.joined, err = s.Join(p.joined, c.Value)
	}
	return err
}

// replaceLocalRow stores the join of the copies in place of the record stored at a local key, together with their
// dependents. It removes the row if there are no copies. For lost, see replica.Schema.ReplaceUnreadable.
func (p peerRows) replaceLocalRow(tx *replica.Tx, s replica.Schema, key, stored, lost []byte) error {
	// A full node needs its rows repaired too, or it could not delete them. The dependents of a copy that loses the
	// join become garbage through the table's OnRepair hook.
	stored = bytes.Clone(stored) // it must outlast the writes below
	pulled := *tx
	pulled.SkipSpaceChecks()
	for _, c := range p.copies {
		if _, err := pulled.MergeFrom(replica.AntiEntropy, c.dependents); err != nil {
			return err
		}
	}
	if err := s.ReplaceUnreadable(tx, key, stored, p.joined, lost); err != nil || s.ConvertedTo(key, p.joined) == nil {
		return err
	}

	// The join may have overwritten an acknowledged state, which a merge would have converted into another row. Each
	// peer with that state has either converted it, or returned it as its copy, which the merge hook then converts.
	table, _, _ := s.Describe()
	for _, c := range p.copies {
		rows := c.converted
		if s.ConvertedTo(key, c.Value) == nil {
			rows = []replica.Row{{Table: table, Sort: c.sort, Value: c.Value}}
		}
		if _, err := pulled.MergeFrom(replica.AntiEntropy, rows); err != nil && !errors.Is(err, replica.ErrUnreadable) {
			return err
		}
	}
	return nil
}

// findLostRow returns the copy that equals an unreadable local row before its damage, or nil if no copy is known
// to. recorded is the local RecordedRange of the row, which still includes the hash of the lost content. A peer
// with the same fingerprint has the same rows in that range.
func (p peerRows) findLostRow(recorded merkle.Fingerprint) []byte {
	for _, c := range p.copies {
		if c.Range.Rows > 0 && c.Range == recorded {
			return c.Value
		}
	}
	return nil
}

// readReplacement is readRowFromPeers for a local row that is unreadable for the given cause.
//
// A corrupt row is worthless, so the best that the peers have may replace it. After a read error, the row may be intact
// and better than theirs: they may all have lost it, or their quorum may have been reduced by a loss of nodes. Their
// answers then do not count as a quorum.
func (r *Repairer) readReplacement(ctx context.Context, s replica.Schema, view migration.View, key []byte,
	cause error) (rows peerRows, noQuorum error) {
	rows, noQuorum = r.readRowFromPeers(ctx, s, view, key)
	set := view.ReadSet()
	mayBeLastCopy := rows.joined == nil || set.Reduced || set.Emergency
	if noQuorum == nil && mayBeLastCopy && errors.Is(cause, codec.ErrReadFailed) {
		noQuorum = errMayBeLastCopy
	}
	return rows, noQuorum
}

// readRowFromPeers reads a row from R replicas other than this node. A full read quorum is needed because a peer
// may have missed a write that this replica acknowledged. Without one, it returns the copies that it could get
// together with the error.
func (r *Repairer) readRowFromPeers(ctx context.Context, s replica.Schema, view migration.View, key []byte) (
	rows peerRows, err error) {
	set := view.ReadSet()
	others := slices.DeleteFunc(slices.Clone(set.Nodes), func(n rt.NodeID) bool { return n == r.Env.Self() })
	if len(others) == 0 {
		return peerRows{complete: true}, fmt.Errorf("%w: no other node has a replica", replica.ErrUnreadable)
	}

	// Both flags mean that an operator has declared replicas lost. If the rest cannot form a quorum without
	// this node, all of them together are the best evidence that will ever exist.
	if (set.Reduced || set.Emergency) && !set.HasReadQuorum(func(n rt.NodeID) bool { return n != r.Env.Self() }) {
		set = layout.QuorumSet{Nodes: others, Read: len(others)}
	}

	req := &rowRequest{Key: key, Plan: view.Plan()}
	ctx, cancel := r.Env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	round := quorum.StartRound(r.Quorum, r.Topology.Nearest(others), 0, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (peerCopy, error) { return r.fetchCopy(ctx, to, req) })
	defer round.Close()

	tally := quorum.NewReadTally(set.ForReads())
	answered := 0
	pending := false
	addReply := func(reply quorum.Reply[peerCopy]) error {
		rows.hasReadError = rows.hasReadError || errors.Is(reply.Err, replica.ErrReadFailed)

		// A peer whose own copy is unreadable has answered, although it does not count towards the quorum.
		if reply.Err == nil || errors.Is(reply.Err, replica.ErrUnreadable) {
			answered++
		} else if errors.Is(reply.Err, migration.ErrSyncing) {
			rows.unsynced = append(rows.unsynced, reply.Node)
		}
		if reply.Err == nil {
			rows.readers = append(rows.readers, reply.Node)
			pending = pending || reply.Value.Pending
		}
		tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
		if reply.Err != nil || reply.Value.Value == nil {
			return nil
		}
		return rows.add(s, reply.Value)
	}

	// Keep waiting even when a quorum has become impossible, because a single copy may suffice. A pending write
	// needs a write quorum, which may be larger.
	for tally.Verdict(false) != quorum.Acked || pending {
		reply, err := round.Next(ctx, 0)
		if err != nil {
			break
		}
		if err := addReply(reply); err != nil {
			return peerRows{}, err
		}
	}

	// A row may be given up only if no replica was silent. A pending conditional write may have been
	// acknowledged, and be in no row but the damaged one, so the repair should wait for the peers to finish it.
	// That is pointless unless they form a write quorum without this node.
	rows.complete = answered+len(rows.unsynced) == len(others)
	rows.awaitsRecovery = pending &&
		view.ReadSet().HasWriteQuorum(func(n rt.NodeID) bool { return slices.Contains(rows.readers, n) })

	if tally.Verdict(false) != quorum.Acked {
		return rows, tally.QuorumError("the row from other replicas", r.Topology.Describe, false)
	}
	return rows, nil
}

// fetchCopy reads a row from another replica. The copy may be an unacknowledged write that no other replica has, so it
// comes with its first dependent: the row alone would replace its predecessor here, and be unreadable after the loss
// of that replica. Any further dependents are on a quorum before the row is written.
//
// Errors: those of the calls; replica.ErrReadFailed if the peer cannot read a dependent; hlc.ErrAhead.
// Cost: one round trip, one more if this replica lacks a dependent of the copy, and one if it may lack a converted row.
func (r *Repairer) fetchCopy(ctx context.Context, peer rt.NodeID, req *rowRequest) (c peerCopy, err error) {
	s, at, err := r.Rows.Registry().ParseKey(req.Key)
	if err != nil {
		return c, err
	}
	if c.rowResponse, err = methodGetRow.Call(ctx, r.Endpoint, peer, req); err != nil || c.Value == nil {
		return c, err
	}

	// A dependent that is here but unreadable has its own place in the queue, and may be waiting for this row.
	lacksDependents, isLostRow := false, false
	err = r.Rows.ViewLocal(at.PK, func(rows *replica.Reader) error {
		whole, err := s.Dependents(rows, at, c.Value, func(replica.Row) {})
		lacksDependents = !whole && err == nil
		isLostRow = whole && c.Range.Rows > 0 && c.Range == r.Rows.MerkleView(rows.Records()).RecordedRange(req.Key)
		return nil
	})
	if err == nil && lacksDependents {
		err = r.pullFirstDependent(ctx, peer, req.Key, &c)
	}
	if key := s.ConvertedTo(req.Key, c.Value); err == nil && key != nil && !isLostRow {
		c.converted, err = r.pullConvertedRow(ctx, peer, key)
	}
	if err != nil {
		return c, err
	}
	c.sort = at.Sort

	// A copy with a timestamp from the far future could never be overwritten.
	table, _, _ := s.Describe()
	return c, r.ReportFutureStamp(peer, r.Rows.CheckStamp(replica.Row{Table: table, Value: c.Value}))
}

// pullFirstDependent adds the first dependent to a peer's copy of the row at a local key. The row may have changed
// since it was read, so c is updated to the state that the dependent belongs to.
func (r *Repairer) pullFirstDependent(ctx context.Context, peer rt.NodeID, key []byte, c *peerCopy) error {
	got, err := methodPull.Call(ctx, r.Endpoint, peer, &pullRequest{Keys: [][]byte{key}, Skip: math.MaxInt32})
	if err != nil {
		return err
	}
	if len(got.Batches) != 1 || got.Batches[0].Next != 0 {
		return fmt.Errorf("the dependents of a row did not come in one batch: %w", replica.ErrMalformedRow)
	}
	if got.Batches[0].Skipped {
		return fmt.Errorf("a dependent of the row: %w", replica.ErrReadFailed) // it may also be corrupt
	}

	// The batch is empty if the row has been purged meanwhile.
	rows := got.Batches[0].Rows
	if last := len(rows) - 1; last >= 0 {
		if !bytes.Equal(rows[last].Value, c.Value) {
			c.Value, c.Range = rows[last].Value, merkle.Fingerprint{}
		}
		c.dependents = rows[:last]
	}
	return nil
}

// pullConvertedRow returns a peer's row at a local key, after its first dependent. It returns no rows if the peer lacks
// the row, cannot read it, or is not in sync and may therefore still have it after its deletion.
func (r *Repairer) pullConvertedRow(ctx context.Context, peer rt.NodeID, key []byte) ([]replica.Row, error) {
	got, err := methodPull.Call(ctx, r.Endpoint, peer, &pullRequest{Keys: [][]byte{key}, Skip: math.MaxInt32})
	if err != nil || len(got.Batches) != 1 || got.Batches[0].Syncing {
		return nil, err
	}
	return got.Batches[0].Rows, nil
}

// addUnsyncedCopies adds the copies on the replicas that are not in sync to theirs, and updates theirs.hasReadError. It
// fails if one of those replicas does not answer.
//
// It is the last search before a row is given up. Waiting for those replicas to get in sync could take forever,
// because a source with a damaged row does not count toward their copy.
func (r *Repairer) addUnsyncedCopies(ctx context.Context, s replica.Schema, view migration.View, key []byte,
	theirs *peerRows) error {
	if len(theirs.unsynced) == 0 {
		return nil
	}

	// A store that was restored from an old image may have a row that has since been deleted without a trace.
	// Up to the GC watermark, all in-sync replicas had the same rows, so if one of them has answered, it has
	// the last word.
	var gc replica.GCState
	err := r.store.View(func(snap kv.Reader) (err error) {
		gc, err = replica.ReadGCState(snap, rowkey.Prefix(key))
		return err
	})
	if err != nil {
		return err
	}
	isOutdated := func(row []byte) bool {
		if len(theirs.readers) == 0 || !s.Collectable() {
			return false
		}
		newest, _, err := s.NewestStamp(row)
		return err == nil && newest <= gc.Watermark
	}

	ctx, cancel := r.Env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	req := &rowRequest{Key: key, Plan: view.Plan()}

	// This flag makes a replica answer although it is not in sync. Each must do so, since it may have the last
	// copy.
	req.Plan.Emergency = true
	for _, peer := range theirs.unsynced {
		c, err := r.fetchCopy(ctx, peer, req)
		if errors.Is(err, replica.ErrUnreadable) {
			theirs.hasReadError = theirs.hasReadError || errors.Is(err, replica.ErrReadFailed)
			continue
		}
		if err == nil && c.Value != nil && !isOutdated(c.Value) {
			err = theirs.add(s, c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rowRequest asks for the row at a local key.
type rowRequest struct {
	Key  []byte         `cbor:"1,keyasint"`
	Plan migration.Plan `cbor:"2,keyasint,omitzero"`
}

type rowResponse struct {
	Value []byte `cbor:"1,keyasint,omitempty"` // nil if the row does not exist
	// Range is the replica's merkle.View.RecordedRange of the row. It is zero if the row is incomplete or is not
	// in the Merkle tree.
	Range merkle.Fingerprint `cbor:"2,keyasint,omitzero"`
	// Pending is set if the replica has accepted a conditional write of the row, and has not learned its outcome.
	Pending bool `cbor:"3,keyasint,omitempty"`
}

// methodGetRow fetches a single row from another replica to replace an unreadable copy.
var methodGetRow = rpc.NewMethod[rowRequest, rowResponse]("table.get_row", rpc.Meta)

func (r *Repairer) handleGetRow(_ context.Context, _ rt.NodeID, req *rowRequest) (*rowResponse, error) {
	s, at, err := r.Rows.Registry().ParseKey(req.Key)
	if err != nil {
		return nil, err
	}

	resp := &rowResponse{}
	return resp, r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitRead(r.Env, snap, req.Plan); err != nil {
			return err
		}

		// A damaged acceptor is never recovered, so nobody must wait for it.
		table, _, _ := s.Describe()
		acceptor, _, err := replica.NewReader(snap, at.PK).Acceptor(table, at.Sort)
		resp.Pending = err == nil && acceptor.Accepted != nil

		if stored := snap.Get(req.Key); stored != nil {
			row, err := s.Unseal(stored)
			resp.Value = bytes.Clone(row)
			tree := r.Rows.MerkleView(snap)
			if err == nil && tree.Hash(req.Key, stored).Sum == merkle.DigestOfRow(req.Key, row, false).Sum {
				resp.Range = tree.RecordedRange(req.Key)
			}
			return replica.WrapUnreadable(req.Key, err)
		}
		return nil
	})
}
