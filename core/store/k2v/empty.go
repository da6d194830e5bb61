package k2v

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// A bucket may be deleted only if it has no live item, which is one with a value other than a deletion. The
// deletion first stores a write lock on the nodes, which makes them refuse further writes to the bucket. A
// conditional write that began earlier may still be pending: replicas have promised to consider it, or have
// accepted it as a proposal, and it can yet become an item.

// hasItemsRequest asks whether a node stores any live item of a bucket.
type hasItemsRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
	// Plans holds the layout plans of the partitions for which the node is in the read set: one plan, or two
	// during a layout migration.
	Plans []migration.Plan `cbor:"2,keyasint"`
	// From is the local key at which the scan starts. An item has the same local key on every node.
	From []byte `cbor:"3,keyasint,omitempty"`
}

type hasItemsResponse struct {
	Live bool `cbor:"1,keyasint,omitempty"`
	// Next is the first local key that the node has not examined, or nil if it has examined all.
	Next []byte `cbor:"2,keyasint,omitempty"`
}

// methodHasItems asks a node whether it stores a live item of a bucket. It is sent to every node before the
// bucket is deleted.
var methodHasItems = rpc.NewMethod[hasItemsRequest, hasItemsResponse]("k2v.has_items", rpc.Meta)

// handleHasItems reports whether this node stores a live item of a bucket, or has accepted one as a proposal. A
// wrong "no" would let the bucket be deleted with its data, so every doubt is an error.
func (s *Store) handleHasItems(ctx context.Context, _ rt.NodeID, req *hasItemsRequest) (*hasItemsResponse, error) {
	resp := &hasItemsResponse{Next: req.From}

	// The absence of items proves nothing on a node that has yet to copy its rows, or has given them away. A
	// layout change can cause that in the middle of the scan, so each of its transactions checks again.
	admit := func(r kv.Reader) error {
		for _, p := range req.Plans {
			if err := migration.AdmitRead(s.Env, r, p); err != nil {
				return err
			}
		}
		return nil
	}

	pending, err := s.Tables.HasPendingWrite(replica.K2VItem, req.Bucket[:])
	if err != nil {
		return nil, err
	}

	// Check the pending proposals first, so that a proposal decided in the meantime is found among the items.
	err = table.EachProposedRow(s.Tables, s.Rows.items, func(at replica.Address, row itemRow) {
		if bucketOf(at.PK) == req.Bucket && row.isLive() {
			resp.Live = true
		}
	})
	if err != nil {
		return nil, err
	}

	// An emptied bucket can have more deleted items than one request has time to scan. The caller then
	// continues at resp.Next.
	budget := s.Tables.NewScanBudget()
	pageRows := 4 * s.Tables.ScanLimits().RunRows
	scanPage := func(context.Context) (err error) {
		resp.Next, err = s.Rows.items.WalkUnder(s.Tables.Store, req.Bucket[:], resp.Next, pageRows, admit,
			func(_ replica.Address, row itemRow) { resp.Live = resp.Live || statsOfItem(row.State).Entries > 0 })
		return err
	}

	for more := true; more && !resp.Live; more = resp.Next != nil && !budget.Exhausted() {
		if _, err := budget.RunRound(ctx, false, scanPage); err != nil {
			return nil, err
		}
	}

	// A write that has this node's promise may have a proposal on a replica that lacks the write lock.
	if pending && !resp.Live {
		return nil, errWritePending
	}
	return resp, nil
}

var errWritePending = rpc.RegisterError("k2v.write_pending",
	errors.New("a conditional write of an item is pending: retry the request"))

const (
	// emptyAttempts is how many times CheckNoItems checks while a replica reports a live item, which may be one
	// whose deletion has not reached it yet, or a pending write. emptyRetryDelay is the time between the checks.
	emptyAttempts   = 3
	emptyRetryDelay = 500 * time.Millisecond
)

// CheckNoItems is a bucket.DeletionStep that fails if the bucket has a live item, according to a read quorum of
// every partition.
//
// Errors: bucket.ErrBucketNotEmpty, *quorum.Error.
// Cost: two round trips to all nodes, each of which scans its items of the bucket; a few round trips if the
// bucket is not empty.
func (s *Store) CheckNoItems(ctx context.Context, b bucket.BucketID, lock *table.Barrier,
	from []byte) (next []byte, err error) {
	for attempt := 1; ; attempt++ {
		next, err = s.checkEmpty(ctx, b, lock, from)
		if err == nil && from == nil {
			// A single check can miss a pending write that is being recovered between two of its replies.
			next, err = s.checkEmpty(ctx, b, lock, from)
		}
		mayBeTransient := errors.Is(err, bucket.ErrBucketNotEmpty) || errors.Is(err, errWritePending)
		if !mayBeTransient || attempt == emptyAttempts {
			return next, err
		}
		if err := s.Env.Sleep(ctx, emptyRetryDelay); err != nil {
			return nil, err
		}
	}
}

func (s *Store) checkEmpty(ctx context.Context, b bucket.BucketID, lock *table.Barrier,
	from []byte) (next []byte, err error) {
	err = quorum.RetryOnOldLayout(ctx, s.Env, s.Topology, s.Topology.GlobalView,
		func(migration.View) (fails []quorum.ReplicaFailure, err error) {
			next, fails, err = s.checkEmptyOnce(ctx, b, lock, from)
			return fails, err
		})
	return next, err
}

// checkEmptyOnce makes one attempt of checkEmpty with the current layout. fails lists the nodes that failed.
//
// It asks the nodes for live items from the local key from on. next is the key at which the check must
// continue, or nil if it has reached the end without finding any.
func (s *Store) checkEmptyOnce(ctx context.Context, b bucket.BucketID, lock *table.Barrier, from []byte) (next []byte,
	fails []quorum.ReplicaFailure, err error) {
	// A bucket's items may be in any partition, so every replica set needs a quorum. Each node is asked only
	// once, and its reply counts in all of its sets.
	var tallies []*quorum.Tally
	var nodes []rt.NodeID
	plans := map[rt.NodeID][]migration.Plan{}
	s.Topology.EachView(func(_, _ layout.Prefix, v migration.View) {
		set := v.ReadSet().ForReads()
		tallies = append(tallies, quorum.NewReadTally(set))
		for _, n := range set.Nodes {
			if plans[n] == nil {
				nodes = append(nodes, n)
			}
			if !slices.Contains(plans[n], v.Plan()) {
				plans[n] = append(plans[n], v.Plan())
			}
		}
	})

	round := quorum.StartRound(s.Quorum, s.Topology.Nearest(nodes), 0, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*hasItemsResponse, error) {
			// The node must have stored the write lock first. Otherwise it could answer "no items", and then
			// help to acknowledge a write.
			if err := lock.Await(ctx, to); err != nil {
				return nil, err
			}
			return methodHasItems.Call(ctx, s.Endpoint, to, &hasItemsRequest{b, plans[to], from})
		})
	defer round.Close()

	ctx, cancel := s.Env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	for reply := range round.Gather(ctx, 0, tallies...) {
		// One node suffices, since it may be the only one in this quorum that has an acknowledged write.
		if reply.Err == nil && reply.Value.Live {
			return nil, nil, bucket.ErrBucketNotEmpty
		}

		// The quorum has covered only the keys that each of its nodes has covered.
		if v := reply.Value; reply.Err == nil && v.Next != nil && (next == nil || bytes.Compare(v.Next, next) < 0) {
			next = v.Next
		}

		for _, t := range tallies {
			t.Add(reply.Node, reply.ToAnswer(quorum.Stored))
		}
	}

	// Silence is no evidence. Only a read quorum is certain to overlap the quorum of every acknowledged write.
	for _, t := range tallies {
		if t.Verdict(false) != quorum.Acked {
			s.Quorum.CountFailure("read")
			subject := fmt.Sprintf("items of bucket %v", b)
			return nil, t.Failures(), t.QuorumError(subject, s.Topology.Describe, false)
		}
	}
	return next, nil, nil
}
