package table

import (
	"bytes"
	"context"
	"time"

	"granary/core/cluster/feature"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// This file keeps replicas from sending rows that the coordinator has already. It changes only how a reply is
// transmitted: the read sees the same replies as without it.
// Source: DESIGN.md, "Digest reads".

// FeatureDigestReads lets a read carry the digest of the coordinator's own rows. Older replicas would reject it.
const FeatureDigestReads feature.Feature = 6

// ownReplyWait is how long a digest read waits for the coordinator's replica before it asks the others without a
// digest. It is ample for the page cache or an SSD, and bounds the delay that a slow or stalled disk can add.
const ownReplyWait = 5 * time.Millisecond

// fetchCaller sends the request of one read to the replicas.
type fetchCaller struct {
	tables   *Tables
	req      *fetchRequest
	priority rpc.Priority
	offline  bool // see ReadOptions.Offline

	// ownRows are the rows that this node's replica has returned, and ownDigest is their digest. Both are nil
	// unless this is a digest read. They do not change once another node has been called.
	ownRows   []replica.Row
	ownDigest []byte
}

// call returns the reply of one replica, with all its rows.
func (c *fetchCaller) call(ctx context.Context, to rt.NodeID) (*replica.FetchResponse, error) {
	t := c.tables
	if c.offline {
		// The waiver of the rollback check is not part of the request, so that no peer can ask for it.
		return t.fetchLocal(c.req, true)
	}

	ctx = rpc.WithPriority(ctx, c.priority)
	if to == t.env.Self() || c.ownDigest == nil {
		return t.checkReplyStamps(methodFetch.Call(ctx, t.endpoint, to, c.req))
	}

	req := *c.req
	req.KnownDigest = c.ownDigest
	resp, err := t.checkReplyStamps(methodFetch.Call(ctx, t.endpoint, to, &req))
	if err == nil && resp.MatchesDigest {
		t.env.Sometimes("a replica confirmed the coordinator's rows", true)
		resp.Rows = c.ownRows
	}
	return resp, err
}

// callPeersWithDigest continues a round that has called only this node. It briefly waits for that reply, calls all
// other replicas, and then adds the reply to f and to the tally.
func (c *fetchCaller) callPeersWithDigest(ctx context.Context, f *FetchResult, tally *quorum.Tally) {
	span := timing.From(ctx).Begin(timing.Metadata)
	own, err := f.round.Next(ctx, ownReplyWait)
	span.End()

	// A replica that is slow, damaged or not in sync provides no digest, so the others send their rows.
	if err == nil && own.Err == nil && len(own.Value.Rows) > 0 {
		if digest, err := digestRows(own.Value.Rows); err == nil {
			c.ownRows = own.Value.Rows
			c.ownDigest = digest
		}
	}
	for f.round.CallNext() {
	}

	if err == nil {
		f.tallyReply(tally, own)
	}
}

// omitKnownRows removes the rows from a response if they have the digest that the coordinator has sent.
func omitKnownRows(resp *replica.FetchResponse, knownDigest []byte) error {
	digest, err := digestRows(resp.Rows)
	if err != nil {
		return err
	}
	if bytes.Equal(digest, knownDigest) {
		resp.Rows = nil
		resp.MatchesDigest = true
	}
	return nil
}
