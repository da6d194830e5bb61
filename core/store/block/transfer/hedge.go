package transfer

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// hedgedRead asks nodes for the copy or the fragments of one block, in order of preference. It replaces each
// fetch that fails or stalls with a fetch from the next node. It is used by a single task, and must be closed.
type hedgedRead struct {
	f     *Fetcher
	nodes []rt.NodeID
	// sequential disables hedging, so that only a fetch that has ended is replaced.
	sequential bool
	// prepare is called before every fetch but the first. It may postpone a hedge by returning false.
	prepare func(call *fetchCall, isHedge bool) (bool, error)

	round  *quorum.Round[*local.Buffer]
	calls  []fetchCall // one for each node
	asked  int         // number of fetches started
	active []rt.NodeID // the nodes whose fetches have neither ended nor stalled
}

// fetchFunc reads from one node. It runs in a task of its own.
type fetchFunc func(context.Context, *fetchCall) (*local.Buffer, error)

func (f *Fetcher) newHedgedRead(nodes []rt.NodeID) *hedgedRead {
	r := &hedgedRead{f: f, nodes: nodes, calls: make([]fetchCall, len(nodes))}
	for i, id := range nodes {
		r.calls[i].from = id
	}
	return r
}

// start asks the first node. All fetches have the priority of ctx, and the given timeout.
func (r *hedgedRead) start(ctx context.Context, timeout time.Duration, fetch fetchFunc) {
	priority := rpc.PriorityOf(ctx)
	r.activateNext()
	r.round = quorum.StartRound(r.f.Quorum, r.nodes, 1, timeout,
		func(ctx context.Context, from rt.NodeID) (*local.Buffer, error) {
			return fetch(rpc.WithPriority(ctx, priority), r.callTo(from))
		})
}

func (r *hedgedRead) callTo(id rt.NodeID) *fetchCall { return &r.calls[slices.Index(r.nodes, id)] }

func (r *hedgedRead) activateNext() {
	r.f.links.watchFetch(&r.calls[r.asked])
	r.active = append(r.active, r.nodes[r.asked])
	r.asked++
}

// nextReply keeps the wanted number of fetches active until any fetch ends, and returns its reply.
//
// Errors: quorum.ErrAllAnswered; the errors of prepare; the context's error.
func (r *hedgedRead) nextReply(ctx context.Context, wanted int) (reply quorum.Reply[*local.Buffer], err error) {
	var stalled []rt.NodeID

	// The first pass replaces the fetches that have ended, and later passes those that have stalled.
	for isHedge := false; ; isHedge = true {
		for len(r.active) < wanted && r.asked < len(r.nodes) {
			if ok, err := r.prepare(&r.calls[r.asked], isHedge); err != nil {
				return reply, err
			} else if !ok {
				// Fetches that could not be replaced are examined again, since they may resume in the meantime.
				r.active = append(r.active, stalled[:min(len(stalled), wanted-len(r.active))]...)
				break
			}
			if isHedge {
				r.f.Env.Count("block_read_hedges_total", 1)
			}
			r.activateNext()
			r.round.CallNext()
		}

		// Wake up early only if there is an alternative to waiting. Otherwise the timeout of the fetches applies.
		var wait time.Duration
		if !r.sequential && r.asked < len(r.nodes) {
			wait = r.f.links.responseTimeout(r.active...)
		}
		if reply, err = r.round.Next(ctx, wait); !errors.Is(err, rt.ErrTimeout) {
			r.active = slices.DeleteFunc(r.active, func(id rt.NodeID) bool { return id == reply.Node })
			if err == nil {
				r.f.links.unwatchFetch(r.callTo(reply.Node))
			}
			return reply, err
		}

		// A stalled fetch is not cancelled, since it may still finish before its replacement.
		stalled = slices.Clone(r.active)
		r.active = slices.DeleteFunc(r.active, func(id rt.NodeID) bool {
			return r.f.links.isStalled(r.callTo(id), r.nodes[r.asked:])
		})
		stalled = slices.DeleteFunc(stalled, func(id rt.NodeID) bool { return slices.Contains(r.active, id) })
	}
}

// close cancels the remaining fetches, and releases the buffers of late replies.
func (r *hedgedRead) close() {
	for i := range r.asked {
		r.f.links.unwatchFetch(&r.calls[i])
	}
	r.round.Close()
	r.round.DrainReplies(func(late *local.Buffer) { late.Release() })
}
