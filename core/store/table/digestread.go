package table

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/zeebo/blake3"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// This file keeps replicas from sending rows that the coordinator has already. It changes only how a reply is
// transmitted: the read sees the same replies as without it.
// Source: DESIGN.md, "Digest reads".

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
		c.ownRows = own.Value.Rows
		c.ownDigest = digestReply(c.req.Table, c.ownRows)
	}
	for f.round.CallNext() {
	}

	if err == nil {
		f.tallyReply(tally, own)
	}
}

// omitKnownRows removes the rows from a response if they have the digest that the coordinator has sent.
func omitKnownRows(req *fetchRequest, resp *replica.FetchResponse) {
	if bytes.Equal(digestReply(req.Table, resp.Rows), req.KnownDigest) {
		resp.Rows = nil
		resp.MatchesDigest = true
	}
}

// digestReply returns the digest of a row of the given table and of its dependents.
//
// The row decides what a read returns, so all of it goes into a cryptographic hash. The value of a dependent, such as
// the content of a version, enters only by a checksum. That suffices to find a replica which lacks it or has another
// state of it, because no client can give two contents to one version. Hashing the content on every replica would cost
// more CPU time than sending it.
func digestReply(table replica.TableID, rows []replica.Row) []byte {
	summary := make([]byte, 0, 512)
	for _, row := range rows {
		summary = binary.AppendUvarint(summary, uint64(row.Table))
		summary = binary.AppendUvarint(summary, uint64(len(row.Sort)))
		summary = append(summary, row.Sort...)
		summary = binary.AppendUvarint(summary, uint64(len(row.Value)))
		if row.Table == table {
			summary = append(summary, row.Value...)
		} else {
			summary = binary.BigEndian.AppendUint64(summary, xxhash.Sum64(row.Value))
		}
	}
	sum := blake3.Sum256(summary)
	return sum[:]
}
