package repair

import (
	"bytes"
	"context"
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

// gcStatesMax bounds the hash prefixes of one message.
const gcStatesMax = 4096

// gcStateRequest asks a replica for the state of its garbage collection in ordered key ranges, from a hash
// prefix on. Source is the state that the replica must be in.
type gcStateRequest struct {
	Ranges []rowkey.Range   `cbor:"1,keyasint"`
	From   layout.Prefix    `cbor:"2,keyasint,omitempty"`
	Source migration.Source `cbor:"3,keyasint,omitzero"`
}

type gcStateResponse struct {
	States []replica.GCState `cbor:"1,keyasint,omitempty"` // ordered
	More   bool              `cbor:"2,keyasint,omitempty"` // after the last one
}

// methodGCState goes from a new replica to an old one: it returns the closed timestamps and GC watermarks.
var methodGCState = rpc.NewMethod[gcStateRequest, gcStateResponse]("table.gc_state", rpc.Meta)

func (r *Repairer) handleGCState(_ context.Context, _ rt.NodeID, req *gcStateRequest) (*gcStateResponse,
	error) {
	resp := &gcStateResponse{}
	err := r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitSync(r.env, snap, req.Source); err != nil {
			return err
		}
		for _, keys := range req.Ranges {
			first, last := keys.Prefixes()
			err := replica.EachGCState(snap, max(first, req.From), last, func(s replica.GCState) bool {
				if resp.More = len(resp.States) == gcStatesMax; !resp.More {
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

// gcStates returns those of a peer, which must be in the state source, for all rows in some key ranges.
//
// Cost: one call for each 4,096 prefixes.
func (r *Repairer) gcStates(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.Source) (all []replica.GCState, err error) {
	req := &gcStateRequest{Source: source}
	for _, keys := range ranges {
		if len(keys.Lo) < rowkey.GroupLen { // else it is of a global table, whose rows are not collected
			req.Ranges = append(req.Ranges, keys)
		}
	}
	slices.SortFunc(req.Ranges, func(a, b rowkey.Range) int { return bytes.Compare(a.Lo, b.Lo) })
	for more := len(req.Ranges) > 0; more; {
		cctx, cancel := r.env.WithTimeout(ctx, syncTimeout)
		got, err := methodGCState.Call(cctx, r.endpoint, peer, req)
		cancel()
		if err != nil {
			return nil, err
		}
		all = append(all, got.States...)
		if more = got.More && len(got.States) > 0; more {
			req.From = got.States[len(got.States)-1].Prefix + 1
		}
	}
	return all, nil
}

// TakeOver makes this node a replica of key ranges, by a copy of a peer that is in the state source.
// Afterwards this node has all rows that the peer had when TakeOver began, and its closed timestamps and GC
// watermarks. Rows up to a watermark that the peer lacks are gone, and go here too.
//
// Errors: as Sync.
func (r *Repairer) TakeOver(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.Source, pace Pace) (done Stats, err error) {
	states, err := r.gcStates(ctx, peer, ranges, source)
	for err == nil {
		if err = r.adopt(ctx, states, false); err != nil {
			break
		}
		x := &session{r: r, peer: peer, source: source, pace: pace, marks: watermarks(states)}
		some, failed := x.run(ctx, ranges)
		if done = done.add(some); failed != nil {
			return done, failed
		}
		// The peer may have removed tombstones meanwhile. They did not come, and only the watermark says so.
		if states, err = r.gcStates(ctx, peer, ranges, source); err != nil {
			break
		}
		if maps.Equal(x.marks, watermarks(states)) {
			return done, r.adopt(ctx, states, true)
		}
	}
	return done, err
}

// adopt adopts the closed timestamps of a peer; its watermarks too, once this node has the peer's rows.
func (r *Repairer) adopt(ctx context.Context, states []replica.GCState, copied bool) error {
	for page := range slices.Chunk(states, gcStatesMax) {
		if err := r.rows.AdoptGCStates(ctx, page, copied); err != nil {
			return err
		}
	}
	return nil
}

func watermarks(states []replica.GCState) map[layout.Prefix]hlc.Stamp {
	marks := map[layout.Prefix]hlc.Stamp{}
	for _, s := range states {
		if s.Watermark > 0 {
			marks[s.Prefix] = s.Watermark
		}
	}
	return marks
}
