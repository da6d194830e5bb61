package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// gcStatesMax limits the number of GC states per message.
const gcStatesMax = 4096

// gcStateRequest asks a replica for its GC states within sorted key ranges, starting at the hash prefix From.
// Source is the migration state that the replica must be in.
type gcStateRequest struct {
	Ranges []rowkey.Range              `cbor:"1,keyasint"`
	From   layout.Prefix               `cbor:"2,keyasint,omitempty"`
	Source migration.SourceRequirement `cbor:"3,keyasint,omitzero"`
}

type gcStateResponse struct {
	States []replica.GCState `cbor:"1,keyasint,omitempty"` // sorted by hash prefix
	More   bool              `cbor:"2,keyasint,omitempty"` // further states follow the last entry
}

// methodGCState fetches the closed timestamps and GC watermarks of the replica that a new replica is copying.
var methodGCState = rpc.NewMethod[gcStateRequest, gcStateResponse]("table.gc_state", rpc.Meta)

func (r *Repairer) handleGCState(_ context.Context, _ rt.NodeID, req *gcStateRequest) (*gcStateResponse, error) {
	resp, limit := &gcStateResponse{}, r.Env.BatchLimit("sync: GC states per message", gcStatesMax)
	err := r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitSyncSource(r.Env, snap, req.Source); err != nil {
			return err
		}
		for _, keys := range req.Ranges {
			first, last := keys.Prefixes()
			err := replica.EachGCState(snap, max(first, req.From), last, func(s replica.GCState) bool {
				resp.More = len(resp.States) == limit
				if !resp.More {
					resp.States = append(resp.States, s)
				}
				return !resp.More
			})
			if err != nil || resp.More {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// fetchGCStates returns a peer's GC states for the given key ranges. The peer must be in the migration state
// source.
//
// Cost: one RPC per 4,096 hash prefixes.
func (r *Repairer) fetchGCStates(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.SourceRequirement) (all []replica.GCState, err error) {
	req := &gcStateRequest{Ranges: partitionedRanges(ranges), Source: source} // global tables have no GC states
	slices.SortFunc(req.Ranges, func(a, b rowkey.Range) int { return bytes.Compare(a.Lo, b.Lo) })
	for more := len(req.Ranges) > 0; more; {
		cctx, cancel := r.Env.WithTimeout(ctx, syncTimeout)
		got, err := methodGCState.Call(cctx, r.Endpoint, peer, req)
		cancel()
		if err != nil {
			return nil, err
		}
		all = append(all, got.States...)
		more = got.More && len(got.States) > 0
		if more {
			req.From = got.States[len(got.States)-1].Prefix + 1
		}
	}
	return all, nil
}

// CheckUploadAge returns an error if this node is not in sync for a partition key, and cannot rule out that garbage
// collection has freed the data of an upload that began at the given time. The replicas that are in sync refuse such a
// write, but this node would store it, and spread it after its copy.
//
// Refusing every upload that may be too old would fail slow uploads throughout a migration, which needs the
// acknowledgement of the new replicas. This node therefore asks for the closed timestamp. One replica is enough,
// because data is freed only after all have closed it.
//
// Errors: migration.ErrSyncing; kv store errors.
// Cost: one round trip if the upload took more than a minute, and this node is not in sync.
func (r *Repairer) CheckUploadAge(ctx context.Context, pk []byte, began hlc.Stamp, plan migration.Plan) error {
	if !r.Rows.MayBeClosed(began) {
		return nil
	}
	prefix, inSync := layout.PrefixOf(pk), false
	err := r.store.View(func(snap kv.Reader) error {
		inSync = r.inSync(snap, prefix)
		return nil
	})
	if err != nil {
		return err
	}
	if inSync {
		return nil
	}

	closed, err := r.fetchClosedStamp(ctx, prefix, plan.Newest)
	if err != nil {
		return fmt.Errorf("%w: the closed timestamp of prefix %04x is unknown: %v", migration.ErrSyncing, prefix, err)
	}
	if began <= closed {
		r.Env.Sometimes("a new replica refused a late upload", true)
		return fmt.Errorf("%w: the upload began before the closed timestamp %v", migration.ErrSyncing, closed)
	}
	return nil
}

// fetchClosedStamp returns the closed timestamp of a hash prefix at the nearest replica that is in sync. The replica
// must know the layout version newest, so that it cannot close a later timestamp during the migration.
func (r *Repairer) fetchClosedStamp(ctx context.Context, p layout.Prefix, newest uint64) (hlc.Stamp, error) {
	view, err := r.Topology.View(p)
	if err != nil {
		return 0, err
	}
	plan := view.Plan()
	source := migration.SourceRequirement{
		Fenced:    max(plan.Newest, newest),
		Synced:    plan.Anchor,
		Step:      plan.Step,
		Emergency: plan.Emergency,
	}

	failed := errors.New("no replica is connected")
	for _, peer := range r.Topology.Nearest(view.ReadSet().Nodes) {
		if peer != r.Env.Self() && !r.Endpoint.Connected(peer) {
			continue
		}
		states, err := r.fetchGCStates(ctx, peer, []rowkey.Range{rowkey.RangeOfPrefixes(p, p)}, source)
		switch {
		case err != nil:
			failed = err
		case len(states) == 0:
			return 0, nil
		default:
			return states[0].Closed, nil
		}
	}
	return 0, failed
}

// TakeOver makes this node a replica of the given key ranges by copying them from a peer in the migration
// state source. On success this node has every row that the peer had when the call started, and the peer's
// closed timestamps and GC watermarks. Local rows below a watermark that the peer lacks were deleted, and are
// removed.
//
// If source.Emergency is set, the peer's watermarks may be lower than this node's. Its rows below this node's
// watermarks that are missing here were deleted too, and are not copied.
//
// Errors: the same as Sync.
func (r *Repairer) TakeOver(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.SourceRequirement, pace ThrottleFunc) (SyncStats, error) {
	return r.takeOver(ctx, peer, ranges, source, pace, false)
}

// TakeOverReadable is like TakeOver, but succeeds without the rows that either node cannot read, and logs a
// warning instead. A merge needs that, because no row can be repaired before it has finished.
func (r *Repairer) TakeOverReadable(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.SourceRequirement, pace ThrottleFunc) (SyncStats, error) {
	return r.takeOver(ctx, peer, ranges, source, pace, true)
}

func (r *Repairer) takeOver(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.SourceRequirement, pace ThrottleFunc, readableOnly bool) (done SyncStats, err error) {
	states, err := r.fetchGCStates(ctx, peer, ranges, source)
	for err == nil {
		// The closed timestamps are adopted before the first row. The lost store may have closed one for a round
		// that is still running, and this store must not accept a write that the round takes for impossible. The
		// watermarks come last. They state that a missing row below them was deleted, so after a crash in mid-copy
		// this store would take the rows that it has yet to copy for deleted ones.
		if err = r.adoptGCStates(ctx, states, false); err != nil {
			break
		}
		x := &syncSession{
			r:            r,
			peer:         peer,
			source:       source,
			pace:         pace,
			watermarks:   watermarksOf(states),
			readableOnly: readableOnly,
		}

		// Besides missing a state that the peer converts, a single pass could keep a deleted one that this node
		// converts before the pass reaches it.
		x.comparesTwice = true
		some, failed := x.run(ctx, ranges)
		done = done.add(some)
		if failed != nil {
			return done, failed
		}

		if err = x.catchUpRangeTombstones(ctx, ranges); err != nil {
			break
		}

		// The peer may have purged tombstones before they were copied. Only a changed watermark reveals this,
		// and the copy must then be repeated.
		if states, err = r.fetchGCStates(ctx, peer, ranges, source); err != nil {
			break
		}
		if maps.Equal(x.watermarks, watermarksOf(states)) {
			return done, r.adoptGCStates(ctx, states, true)
		}
	}
	return done, err
}

// rangeTombstoneSyncsMax limits the sessions of catchUpRangeTombstones.
const rangeTombstoneSyncsMax = 4

var errRangeTombstonesChanging = errors.New("the range tombstones kept changing during the copy")

// catchUpRangeTombstones completes a session that has copied the global tables. The peer may have replaced a tombstone
// by a range after the session compared the ranges, and before it pulled the tombstone. This node would then have
// neither, and could accept a deleted key. Only a session of a single round trip sees one state of the peer.
func (s *syncSession) catchUpRangeTombstones(ctx context.Context, copied []rowkey.Range) error {
	keys := replica.RangeTombstoneKeys()
	isCopied := slices.ContainsFunc(copied, func(at rowkey.Range) bool { return bytes.Equal(at.Lo, keys.Lo) })
	if !isCopied || s.stats.Rounds == 1 {
		return nil
	}
	for range rangeTombstoneSyncsMax {
		again := &syncSession{
			r:            s.r,
			peer:         s.peer,
			source:       s.source,
			pace:         s.pace,
			watermarks:   s.watermarks,
			readableOnly: s.readableOnly,
		}
		done, err := again.run(ctx, []rowkey.Range{keys})
		if err != nil {
			return err
		}
		if done.Rounds == 1 {
			return nil
		}
	}
	return errRangeTombstonesChanging
}

// adoptGCStates adopts a peer's closed timestamps and, if the copy is complete, its watermarks.
func (r *Repairer) adoptGCStates(ctx context.Context, states []replica.GCState, copied bool) error {
	for page := range slices.Chunk(states, r.Env.BatchLimit("sync: GC states per transaction", gcStatesMax)) {
		if err := r.Rows.AdoptGCStates(ctx, page, copied); err != nil {
			return err
		}
	}
	return nil
}

func watermarksOf(states []replica.GCState) map[layout.Prefix]hlc.Stamp {
	marks := map[layout.Prefix]hlc.Stamp{}
	for _, s := range states {
		if s.Watermark > 0 {
			marks[s.Prefix] = s.Watermark
		}
	}
	return marks
}
