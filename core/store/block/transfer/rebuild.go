package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// rebuildFetchTimeout bounds one fetch of a repair, which fails much earlier if it stops making progress.
	rebuildFetchTimeout = 24 * time.Hour
	// repairSpread is the number of concurrent fetches in which repairs are spread over the replicas.
	repairSpread = 4
	// rebuildTimeout is the time that a node has to replace a wrong fragment.
	rebuildTimeout = 10 * time.Minute
)

// newRepairAssembler returns an assembler for background work. It asks one node at a time, because the first may
// have a copy.
func (f *Fetcher) newRepairAssembler(h local.Hash, dst *local.Buffer) *assembler {
	return &assembler{
		fetcher: f,
		hash:    h,
		dst:     dst,
		k:       1,
		timeout: rebuildFetchTimeout,
		fetch: func(ctx context.Context, call *fetchCall, buf *local.Buffer) ([]byte, error) {
			if call.from == f.Env.Self() {
				return f.Local.ReadStored(ctx, h, buf.Scratch())
			}
			return f.fetchStored(ctx, h, call.from, buf)
		},
	}
}

// rebuild returns the stored form of want, in buf. If a former holder of this node's position still has the
// fragment, only that is transferred. Otherwise the block is restored and cut again.
func (f *Fetcher) rebuild(ctx context.Context, view migration.View, h local.Hash, want local.Holding,
	buf *local.Buffer) ([]byte, error) {
	nodes := f.links.orderForRead(view.Targets())
	if i := slices.IndexFunc(nodes, func(id rt.NodeID) bool {
		return !want.IsCopy() && local.HoldingInSet(view.Live[0], id) == want && f.Endpoint.Connected(id)
	}); i > 0 {
		nodes = slices.Concat(nodes[i:i+1], nodes[:i], nodes[i+1:])
	}

	a := f.newRepairAssembler(h, buf)
	a.accept = want
	defer a.close()
	if err := a.run(ctx, view, f.withOtherMembers(nodes)); err != nil {
		return nil, err
	}
	f.Env.Sometimes("a fragment moved to the new holder of its position", a.accepted)
	if a.accepted {
		return buf.Data, nil
	}
	if a.mismatch {
		_, _ = a.correctWrongFragments(ctx) // the content is verified, so the repair proceeds regardless
	}
	f.Env.Sometimes("a fragment was rebuilt", !want.IsCopy())
	return f.Local.Codec.EncodeAs(ctx, h, buf, want)
}

// VerifyFragments restores a block, cuts it again, and compares the result with the fragments of all reachable
// replicas. Checksums alone cannot detect a fragment that was cut incorrectly. A node with a wrong fragment is asked
// to replace it.
//
// Errors: ErrCorrupt if a fragment is wrong; *quorum.Error if the block cannot be restored; rpc.ErrOverloaded; the
// context's error. Cost: the transfer of every replica's file.
func (f *Fetcher) VerifyFragments(ctx context.Context, h local.Hash) error {
	view, err := f.Topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return err
	}

	buf, err := f.reading.Acquire(ctx)
	if err != nil {
		return err
	}
	defer buf.Release()

	a := f.newRepairAssembler(h, buf)
	a.exhaustive = true
	defer a.close()
	if err := a.run(ctx, view, f.links.orderForRead(view.Targets())); err != nil {
		return err
	}

	wrong, err := a.correctWrongFragments(ctx)
	for _, id := range wrong {
		node := f.Topology.Describe(id)
		err = errors.Join(err, fmt.Errorf("block %v: %s has a wrong fragment: %w", h, node, local.ErrCorrupt))
	}
	return err
}

// correctWrongFragments returns the nodes that sent wrong fragments, and asks them in the background to replace
// those.
func (a *assembler) correctWrongFragments(ctx context.Context) ([]rt.NodeID, error) {
	h := a.hash
	wrong, err := a.findWrongFragments(ctx)
	for _, id := range wrong {
		a.fetcher.Group.Go("report a wrong fragment", func(ctx context.Context) error {
			ctx, cancel := a.fetcher.Env.WithTimeout(ctx, rebuildTimeout)
			defer cancel()
			if _, err := MethodRebuildFragment.Call(ctx, a.fetcher.Endpoint, id, &RebuildRequest{Hash: h}); err != nil {
				a.fetcher.Env.Warn("failed to replace a wrong fragment", "block", h, "node",
					a.fetcher.Topology.Describe(id),
					"err", err)
			}
			return nil
		})
	}
	return wrong, err
}

// RebuildRequest names the block whose fragment is wrong.
type RebuildRequest struct {
	Hash local.Hash `cbor:"1,keyasint"`
}

// RebuildResponse confirms a RebuildRequest.
type RebuildResponse struct{}

// MethodRebuildFragment asks a node to cut its fragment of a block again, because a reader found it wrong. Package
// repair handles it.
var MethodRebuildFragment = rpc.NewMethod[RebuildRequest, RebuildResponse]("block.rebuild_fragment", rpc.Meta)

// FetchForRepair returns the stored form that a repair needs, in buf. A block that is not erasure coded is fetched
// from one replica, without being decompressed. If buf is not of the full size, only a copy that fits is accepted.
func (f *Fetcher) FetchForRepair(ctx context.Context, view migration.View, h local.Hash, need local.RepairNeed,
	buf *local.Buffer) ([]byte, error) {
	if (need.Coded || need.Present) && buf.IsFullSize() {
		return f.rebuild(ctx, view, h, need.Want, buf)
	}
	sources := f.withOtherMembers(f.orderForRepair(view.Targets()))
	sources = slices.DeleteFunc(sources, func(id rt.NodeID) bool { return id == f.Env.Self() })

	failures := []error{local.ErrNotFound}
	for _, from := range sources {
		stored, err := f.fetchStored(ctx, h, from, buf)
		if err == nil {
			err = f.Local.Codec.VerifyStored(ctx, stored, h)
		}
		switch {
		case err == nil && !local.HoldingOf(stored).IsCopy() && !buf.IsFullSize():
			// The replica was trimmed after the survey. The next survey asks for a larger buffer.
			failures = append(failures, fmt.Errorf("%s: %w", f.Topology.Describe(from), local.ErrFragment))
		case err == nil && !local.HoldingOf(stored).IsCopy():
			return f.rebuild(ctx, view, h, need.Want, buf)
		case err == nil || ctx.Err() != nil:
			return stored, err
		case !errors.Is(err, local.ErrNotFound):
			failures = append(failures, fmt.Errorf("%s: %w", f.Topology.Describe(from), err))
		}
	}
	return nil, errors.Join(failures...)
}

// orderForRepair sorts the other replicas of a block by preference. Those in this node's zone come first. Among the
// remaining connected ones, the nearest is preferred until it has repairSpread more fetches in progress than another.
// A repair thus uses the uplinks of all zones, and a slow one gets fewer requests because it completes fewer.
func (f *Fetcher) orderForRepair(replicas []rt.NodeID) []rt.NodeID {
	var near, remote, offline []rt.NodeID
	for _, id := range f.links.orderForRead(replicas) {
		switch {
		case id == f.Env.Self():
		case !f.Endpoint.Connected(id):
			offline = append(offline, id)
		case f.Topology.SameZone(id):
			near = append(near, id)
		default:
			remote = append(remote, id)
		}
	}

	slices.SortStableFunc(remote, func(a, b rt.NodeID) int {
		return f.links.repairLoad(a)/repairSpread - f.links.repairLoad(b)/repairSpread
	})
	return slices.Concat(near, remote, offline)
}

// fetchStored fetches the stored form of a block from a node, which the caller must verify. It has no deadline, since
// background traffic may be very slow, but fails if no repair receives a byte from the node during one getTimeout.
// The stripes of one block may wait for longer, behind those of the others.
func (f *Fetcher) fetchStored(ctx context.Context, h local.Hash, from rt.NodeID,
	buf *local.Buffer) (stored []byte, err error) {
	call := &fetchCall{from: from, isRepair: true}
	f.links.watchFetch(call)
	defer f.links.unwatchFetch(call)
	sizeMax := min(cap(buf.Scratch()), storedSizeMax)
	if sizeMax < 2*smallBlockMax {
		sizeMax = smallBlockMax // the smallest buffers have some slack, and are used for blocks of any smaller size
	}

	// Just after a start, the round trip is unknown. Without a turn, all fetches would then begin in one piece.
	var turn int64
	if e := f.Endpoint.Estimate(from); sizeMax > smallBlockMax && (suitsStripes(e) || !e.RTT.IsKnown()) {
		turn = f.links.admitStripedRepair(ctx, call)
		defer call.source.stripedRepairs.Release(turn)
	}

	f.links.beginFetch(call, sizeMax)
	defer func() { f.links.endFetch(call, len(stored)) }()
	ctx, cancel := f.Env.WithCancel(ctx)
	defer cancel()
	f.Group.Go("watch a fetch", func(context.Context) error {
		received := &call.source.received
		for seen := received.Load(); f.Env.Sleep(ctx, getTimeout) == nil && received.Load() > seen; {
			seen = received.Load()
		}
		cancel()
		return nil
	})

	// A replica checks its own copy only for a resync request in one piece. If the stripes show that the copy is
	// missing or corrupt, that request follows, so that the replica finds out and repairs it.
	if conns := f.links.connsForFetch(call); turn > 0 && f.links.awaitConns(ctx, from, sizeMax, conns) {
		stored, err = f.receiveStripes(ctx, h, call, conns, buf.Scratch())
		if err == nil && f.Local.Codec.VerifyStored(ctx, stored, h) == nil {
			return stored, nil
		}
		if errors.Is(err, rpc.ErrUnknown) && f.links.isFinal(ctx, from, err) {
			return nil, err
		}
	}
	return f.receiveWhole(ctx, &getRequest{Hash: h, Resync: true}, call, buf.Scratch())
}

// WithContent restores the verified content of a block into buf from any members, and then calls use.
func (f *Fetcher) WithContent(ctx context.Context, view migration.View, h local.Hash, buf *local.Buffer,
	use func() error) error {
	a := f.newRepairAssembler(h, buf)
	defer a.close()
	if err := a.run(ctx, view, f.withOtherMembers(f.links.orderForRead(view.Targets()))); err != nil {
		return err
	}
	return use()
}
