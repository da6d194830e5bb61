package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// A sync session has compared this node's rows with a peer's, and this file transfers those that differ. A row
// travels after its dependents, the rows that hold its content. A session is either routine anti-entropy
// between equals, or a copy (TakeOver) with which this node gets in sync. Only a copy has watermarks, which are
// those of the peer, its source.
//
// A tombstone is a row that records a deletion. A GC round closes a timestamp against new writes, syncs all
// replicas, and raises their watermark to that timestamp. The purge mark follows later, and tombstones up to it
// are removed. From then on, nothing in the rows would stop a delayed copy of a deleted row.

// offerRequest asks a replica to pull rows by local key. The replica pulls as many as fit into one message.
type offerRequest struct {
	Keys [][]byte `cbor:"1,keyasint"`
	// Skip and Source are passed on in the resulting pullRequest.
	Skip   int                         `cbor:"2,keyasint,omitempty"`
	Source migration.SourceRequirement `cbor:"3,keyasint,omitzero"`
	// From is the replica to pull from. The zero value means the sender of the offer.
	From rt.NodeID `cbor:"4,keyasint,omitzero"`
}

// offerResponse reports the progress of a pull. Whole is the number of rows that arrived completely, and Next
// is the number of dependents received so far of the following row.
type offerResponse struct {
	Whole int  `cbor:"1,keyasint,omitempty"`
	Next  int  `cbor:"2,keyasint,omitempty"`
	Size  int  `cbor:"3,keyasint,omitempty"` // size of the pulled rows in bytes
	Full  bool `cbor:"4,keyasint,omitempty"` // some rows were skipped for lack of free space
	// Purged lists the purge marks that caused the receiver to skip tombstones.
	Purged []purgeMark `cbor:"5,keyasint,omitempty"`
	// Skipped lists the hash prefixes of rows that are unreadable or unsupported on either node. Whole counts them.
	// In a GC round, it lists those of all pulled rows if any of them had a timestamp from the future.
	Skipped []layout.Prefix `cbor:"6,keyasint,omitempty"`
}

// purgeMark reports that a replica may have removed the tombstones of a hash prefix up to the timestamp At.
type purgeMark struct {
	Prefix layout.Prefix `cbor:"1,keyasint"`
	At     hlc.Stamp     `cbor:"2,keyasint"`
}

// methodOffer asks another replica to pull the rows that anti-entropy found to differ.
var methodOffer = rpc.NewMethod[offerRequest, offerResponse]("table.offer", rpc.Bulk)

// transferRows exchanges the queued rows. It first pulls and merges the peer's rows, and then offers the rows
// that still differ from the peer's.
//
// On entry, toPull lists the peer's rows that are missing or different here, and toOffer those that only this
// node has.
func (s *syncSession) transferRows(ctx context.Context) error {
	keys := make([][]byte, len(s.toPull))
	for i, l := range s.toPull {
		keys[i] = l.Key
	}

	// A copy infers deletions from the differences that remain after the pull. These maps let it recognize rows
	// that differ for another reason: they could not be pulled, or the source has lost their dependents.
	s.notPulled = map[string]bool{}
	if s.watermarks != nil {
		s.pulledSums = map[string][2]uint64{}
	}
	if err := s.pullRows(ctx, keys); err != nil {
		return err
	}

	// Pulling first saves most offers. If the join equals the peer's row, the peer lacks nothing.
	onlyHere := len(s.toOffer)
	var incomplete [][]byte // rows whose dependents the source of a copy has lost
	err := s.r.store.View(func(snap kv.Reader) error {
		for _, l := range s.toPull {
			switch {
			case s.r.Rows.MerkleView(snap).RowHash(l.Key) == l.Sum:
			case s.watermarks != nil && s.lacksOnlyDependents(snap, l):
				// Such a row was not deleted. Removing it would destroy what may be the last copy of its dependents.
				incomplete = append(incomplete, l.Key)
			default:
				s.toOffer = append(s.toOffer, l.Key)
			}
		}
		return nil
	})

	// While this store copies a source, an old row that the source lacks was deleted there, and its tombstone
	// purged. Such rows are removed here instead of being offered.
	if err == nil && s.watermarks != nil {
		s.toOffer, err = s.mirrorDeletions(ctx, s.toOffer[:onlyHere], s.toOffer[onlyHere:])
	}

	// The source of an emergency copy need not be a replica. If it is one, it copies from this node in turn.
	if err == nil && !s.isEmergencyCopy() {
		err = s.offerRows(ctx, append(s.toOffer, incomplete...))
	}

	s.toPull = nil
	s.toOffer = nil
	s.notPulled = nil
	s.keyBytes = 0
	return err
}

// pullRows fetches rows and their dependents from the peer and merges them locally.
func (s *syncSession) pullRows(ctx context.Context, keys [][]byte) error {
	for skip := 0; len(keys) > 0; {
		got, err := s.pullOnce(ctx, keys, skip)
		if err != nil {
			return err
		}
		if err := s.recordAndThrottle(ctx, keysSize(keys)+got.Size); err != nil {
			return err
		}
		s.undecoded.Add(got.Skipped)
		s.stats.Received += got.Whole
		keys, skip = keys[got.Whole:], got.Next
	}
	return nil
}

// pullOnce fetches and merges as many rows as fit into one message. It repeats the fetch if this replica
// closes a timestamp or raises a watermark in the meantime.
//
// skip is the number of dependents of the first row that earlier calls have received.
func (s *syncSession) pullOnce(ctx context.Context, keys [][]byte, skip int) (p offerResponse, err error) {
	for {
		// Read the count before the call, so that the merge notices a step at any time during the pull.
		gcSteps := s.r.Rows.GCStepCount()
		cctx, cancel := s.r.syncContext(ctx, s.peer)
		got, err := methodPull.Call(cctx, s.r.Endpoint, s.peer, &pullRequest{keys, skip, s.source})
		cancel()
		if err != nil {
			return p, err
		}
		if len(got.Batches) == 0 || len(got.Batches) > len(keys) {
			return p, fmt.Errorf("%d batches for %d keys: %w", len(got.Batches), len(keys), replica.ErrMalformedRow)
		}

		// A response from before a GC step may hold a row that has since been deleted and purged. The merge
		// therefore compares the count in its transactions. Pulling again is harmless, because merging a row
		// twice changes nothing.
		s.distrustFormerReplica(got)
		p.Purged, err = s.r.mergePulledRows(ctx, got, s.originOf, gcSteps)
		if errors.Is(err, errGCDuringPull) {
			s.r.Env.Sometimes("a pull began before a step of a GC round", true)
			continue
		}

		// Skipped batches do not end the session, because later rows may be deletions that free space. The
		// error is kept, so that the session does not count as a complete sync.
		if errors.Is(err, replica.ErrFull) || errors.Is(err, hlc.ErrAhead) {
			s.skipped = s.r.ReportFutureStamp(s.peer, err)
			p.Full = errors.Is(err, replica.ErrFull)
			s.recordRefusal(keys[:len(got.Batches)])
		} else if err != nil {
			return p, err
		}

		// Batch i answers key i. A row that either side cannot read still differs, so a GC round must not raise
		// the watermark of its hash prefix, and a copy must not take it for deleted. The hash of each row by
		// itself lets a copy see that only the dependents differ.
		for i, b := range got.Batches {
			if b.Skipped && len(keys[i]) >= rowkey.GroupLen {
				p.Skipped = append(p.Skipped, rowkey.Prefix(keys[i]))
			}
			if b.Skipped && s.notPulled != nil {
				s.notPulled[string(keys[i])] = true
			}
			if s.pulledSums != nil && b.Next == 0 && len(b.Rows) > 0 { // the row follows its dependents
				s.pulledSums[string(keys[i])] = merkle.DigestOfRow(keys[i], b.Rows[len(b.Rows)-1].Value, false).Sum
			}
		}
		s.recordPulledRows(keys, got)
		p.Size = got.size()
		p.Whole, p.Next, err = got.countProgress(skip)
		return p, err
	}
}

// distrustFormerReplica marks the batches of partitions in which this node does not know the peer to be in sync. A peer
// that has missed a layout change still believes that it is, although GC rounds have since gone on without it. Sessions
// with a source requirement need no such check, because the peer has then shown that it knows the layout.
func (s *syncSession) distrustFormerReplica(got *pullResponse) {
	if s.source != (migration.SourceRequirement{}) {
		return
	}
	for i, b := range got.Batches {
		if !s.r.Topology.IsInSyncReplica(s.peer, layout.PrefixOf(b.PK)) {
			got.Batches[i].Syncing = true
		}
	}
}

// isEmergencyCopy reports whether the session copies a peer that may not be in sync.
func (s *syncSession) isEmergencyCopy() bool { return s.watermarks != nil && s.source.Emergency }

// originOf returns the origin of the peer's rows under the partition key of tx.
func (s *syncSession) originOf(tx *replica.Tx) (replica.Origin, error) {
	switch {
	case s.watermarks == nil:
		return replica.AntiEntropy, nil
	case !s.isEmergencyCopy():
		return replica.Bootstrap, nil
	}
	own, err := tx.GCState()
	if s.watermarks[own.Prefix] < own.Watermark {
		s.r.Env.Sometimes("rows were salvaged from before a GC round", true)
		return replica.Outdated, err
	}
	return replica.Bootstrap, err
}

// offerRows asks the peer to pull rows. Rows are never pushed, because a replica may accept old rows only
// from pulls that it started itself.
//
// Only the replica that pulls can tell whether a GC step has overtaken the transfer; see pullOnce.
func (s *syncSession) offerRows(ctx context.Context, keys [][]byte) error {
	source := s.source
	if s.watermarks != nil { // in a TakeOver, source constrains the peer and not this node
		source = migration.SourceRequirement{}
	}

	// Each offer makes the peer pull one message, which may end among the dependents of a row.
	for skip := 0; len(keys) > 0; {
		got, err := s.r.sendOffer(ctx, s.peer, &offerRequest{Keys: keys, Skip: skip, Source: source})
		if err != nil {
			return err
		}

		s.undecoded.Add(got.Skipped)
		if got.Full && s.watermarks != nil {
			// A copy needs only the rows of its source. What the source lacks is left to anti-entropy.
			s.r.Env.Sometimes("the source of a copy was full", true)
			return nil
		}
		if got.Full {
			// Continue, because later rows may be deletions that free space. The session no longer counts as a
			// complete sync.
			s.skipped = fmt.Errorf("%s: %w", s.r.Topology.Describe(s.peer), replica.ErrFull)
			s.recordRefusal(keys[:min(got.Whole+1, len(keys))])
		}

		// The peer has declined tombstones that it has already purged. Purge them here too, or every session
		// would offer them again. A copy adopts its source's marks only when it is complete.
		if s.watermarks == nil {
			for _, p := range got.Purged {
				if err := s.r.Rows.AdoptPurgeMark(ctx, p.Prefix, p.At); err != nil {
					return err
				}
			}
		}

		if err := s.recordAndThrottle(ctx, keysSize(keys)+got.Size); err != nil {
			return err
		}
		s.stats.Sent += got.Whole
		keys = keys[got.Whole:]
		skip = got.Next
	}
	return nil
}

// recordRefusal notes that either side has refused some of the rows with the given keys.
func (s *syncSession) recordRefusal(keys [][]byte) {
	for _, key := range keys {
		if len(key) >= rowkey.GroupLen {
			s.refused.Add([]layout.Prefix{rowkey.Prefix(key)})
		}
	}
}

func (r *Repairer) sendOffer(ctx context.Context, to rt.NodeID, req *offerRequest) (*offerResponse, error) {
	ctx, cancel := r.syncContext(ctx, to)
	defer cancel()
	got, err := methodOffer.Call(ctx, r.Endpoint, to, req)
	if err == nil && (got.Whole < 0 || got.Whole > len(req.Keys) || (got.Whole == 0 && got.Next <= req.Skip)) {
		err = fmt.Errorf("%d rows of %d, part %d: %w", got.Whole, len(req.Keys), got.Next, replica.ErrMalformedRow)
	}
	return got, err
}

// OfferRows asks one replica (to) to pull the rows at the given local keys from another replica (from).
//
// Errors: RPC errors; *SkippedRowsError.
func (r *Repairer) OfferRows(ctx context.Context, to, from rt.NodeID, keys [][]byte) error {
	var skipped SkippedRowsError
	for skip := 0; len(keys) > 0; {
		got, err := r.sendOffer(ctx, to, &offerRequest{Keys: keys, Skip: skip, From: from})
		if err != nil {
			return err
		}
		skipped.Add(got.Skipped)
		keys, skip = keys[got.Whole:], got.Next
	}
	return skipped.OrNil()
}

// handleOffer pulls the offered rows from the replica that holds them.
func (r *Repairer) handleOffer(ctx context.Context, from rt.NodeID, req *offerRequest) (*offerResponse, error) {
	if len(req.Keys) == 0 {
		return nil, fmt.Errorf("no rows offered: %w", replica.ErrMalformedRow)
	}
	x := &syncSession{r: r, peer: cmp.Or(req.From, from), source: req.Source}
	keys := req.Keys
	if r.Rows.Pacer().Congested {
		keys = keys[:min(len(keys), congestedOfferRows)]
	}
	got, err := x.pullOnce(ctx, keys, req.Skip)

	// Only a GC round offers rows with a source requirement, and it must not take a refused row for a synced one.
	// A copy is not told, because it could otherwise never finish on a node that has a row from the future.
	if errors.Is(x.skipped, hlc.ErrAhead) && req.Source != (migration.SourceRequirement{}) {
		for _, key := range req.Keys[:got.Whole] {
			if len(key) >= rowkey.GroupLen {
				got.Skipped = append(got.Skipped, rowkey.Prefix(key))
			}
		}
	}
	return &got, err
}

func keysSize(keys [][]byte) (n int) {
	for _, k := range keys {
		n += len(k)
	}
	return n
}
