package table

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/zeebo/blake3"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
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

// rowFields points to the fields in which a response has the rows of one range. The runs belong to them, because there
// is one between any two live rows that have a dead row between them.
type rowFields[E any] struct {
	Rows *[]E       `cbor:"1,keyasint"`
	Runs *[]deadRun `cbor:"2,keyasint"`
}

// pagedResponse is the response to a listing or a range read.
type pagedResponse[E any] interface {
	// locateRows returns the fields of each range, and the flag that records their omission.
	locateRows() (rows []rowFields[E], omitted *bool)
}

func (r *pageResponse) locateRows() (rows []rowFields[byte], omitted *bool) {
	for i := range r.Answers {
		rows = append(rows, rowFields[byte]{&r.Answers[i].Rows, &r.Answers[i].Runs})
	}
	return rows, &r.MatchesDigest
}

func (r *rangesResponse) locateRows() (rows []rowFields[replica.Row], omitted *bool) {
	for i := range r.Pages {
		rows = append(rows, rowFields[replica.Row]{&r.Pages[i].Rows, &r.Pages[i].Runs})
	}
	return rows, &r.MatchesDigest
}

// digestPage returns a cryptographic hash of the rows of all ranges, or nil if they cannot be encoded.
func digestPage[E any](rows []rowFields[E]) []byte {
	encoded, err := codec.Marshal(rows)
	if err != nil {
		return nil
	}
	sum := blake3.Sum256(encoded)
	return sum[:]
}

// omitKnownPage is like omitKnownRows for a listing or a range read.
func omitKnownPage[E any](resp pagedResponse[E], knownDigest []byte) {
	fields, omitted := resp.locateRows()
	if len(knownDigest) > 0 && bytes.Equal(digestPage(fields), knownDigest) {
		for _, f := range fields {
			*f.Rows, *f.Runs = nil, nil
		}
		*omitted = true
	}
}

// knownPage holds the rows of the nearest replica. It is zero if that replica has failed or is late.
type knownPage[E any] struct {
	rows   []rowFields[E]
	digest []byte
}

// startDigestRound is like quorum.StartRound, for nodes that are sorted by distance. If all are called at once, and the
// nearest is much closer than the others, their calls briefly wait for its reply, and pass the digest of that to call.
// The rows of the replies must not be modified, because they may be shared.
func startDigestRound[R pagedResponse[E], E any](t *Tables, nodes []rt.NodeID, first int,
	call func(ctx context.Context, to rt.NodeID, knownDigest []byte) (R, error)) *quorum.Round[R] {
	distance := func(node rt.NodeID) time.Duration { return t.endpoint.Estimate(node).RTT.Least }
	hasNearReplica := len(nodes) > 1 && (nodes[0] == t.env.Self() || distance(nodes[0]) < distance(nodes[1])/8)
	usesDigest := first == 0 && hasNearReplica
	nearest := rt.NewFuture[knownPage[E]](t.env)

	callWithDigest := func(ctx context.Context, to rt.NodeID) (R, error) {
		var known knownPage[E]
		if usesDigest && to != nodes[0] {
			// A page takes longer to read than a row, and is worth a longer wait the farther it would have to travel.
			waiting, cancel := t.env.WithTimeout(ctx, max(ownReplyWait, distance(to)/4))
			known, _ = nearest.Get(waiting)
			cancel()
		}
		resp, err := call(ctx, to, known.digest)
		if err == nil {
			err = restoreOmittedRows(t.env, resp, known.rows)
		}
		if usesDigest && to == nodes[0] {
			if err == nil {
				known.rows, _ = resp.locateRows()
				known.digest = digestPage(known.rows)
			}
			nearest.Set(known, nil)
		}
		return resp, err
	}
	return quorum.StartRound(t.quorum, nodes, first, replica.ReadTimeout, callWithDigest)
}

// restoreOmittedRows puts the known rows into a response that lacks its own because they are equal.
func restoreOmittedRows[E any](env rt.Env, resp pagedResponse[E], known []rowFields[E]) error {
	fields, omitted := resp.locateRows()
	if !*omitted {
		return nil
	}
	if len(fields) != len(known) {
		return fmt.Errorf("rows of %d ranges omitted, but %d known: %w", len(fields), len(known), rpc.ErrMalformed)
	}
	env.Sometimes("a replica confirmed the coordinator's page", true)
	for i, f := range fields {
		*f.Rows, *f.Runs = *known[i].Rows, *known[i].Runs
	}
	return nil
}
