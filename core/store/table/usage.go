package table

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// UsageSpan selects the rows of a table with sort keys in [Start, End), for Tables.Usage.
type UsageSpan struct {
	Table replica.TableID `cbor:"1,keyasint"`
	Start []byte          `cbor:"2,keyasint,omitempty"`
	End   []byte          `cbor:"3,keyasint,omitempty"` // nil means no bound
}

type usageRequest struct {
	PK    []byte         `cbor:"1,keyasint"`
	Spans []UsageSpan    `cbor:"2,keyasint"`
	Plan  migration.Plan `cbor:"3,keyasint,omitzero"`
}

type usageResponse struct {
	Usage []merkle.Usage `cbor:"1,keyasint"` // one entry per requested span
}

// methodUsage asks a replica for the item counts and sizes of a partition key's rows.
var methodUsage = rpc.NewMethod[usageRequest, usageResponse]("table.usage", rpc.Meta)

// spansMax limits the number of spans in one usage request.
const spansMax = 8

func (t *Tables) handleUsage(ctx context.Context, _ rt.NodeID, req *usageRequest) (*usageResponse, error) {
	if len(req.Spans) > spansMax {
		return nil, fmt.Errorf("usage of %d spans, at most %d: %w", len(req.Spans), spansMax, rpc.ErrMalformed)
	}

	// One batch completes the breakdown of a new or small store, which then need not wait for the background job. If it
	// fails, the response only lacks the breakdown, and that job reports the error.
	if slices.ContainsFunc(req.Spans, func(s UsageSpan) bool { return s.Table == replica.Object }) {
		_ = t.Store.ExtendBreakdown(ctx, 1)
	}

	// The caller takes the maximum over the replicas. If this one still lacked a deletion that its node has just
	// acknowledged, a quota would refuse the write for which the client has made room.
	t.lateCommit.await(ctx, t.env)

	resp := &usageResponse{}
	err := t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitRead(t.env, r, req.Plan); err != nil {
			return err
		}
		at := replica.NewReader(r, req.PK)
		for _, s := range req.Spans {
			resp.Usage = append(resp.Usage, t.Store.LocalUsage(at, s.Table, s.Start, s.End))
		}
		return nil
	})
	return resp, err
}

// Usage returns the item count and byte size that the rows of each span account for. If the replicas differ,
// each number is the maximum over a read quorum.
//
// Errors: *quorum.Error.
// Cost: one round trip, and little work regardless of the number of rows; see replica.Store.LocalUsage.
func (t *Tables) Usage(ctx context.Context, pk []byte, subject string, spans ...UsageSpan) (all []merkle.Usage,
	err error) {
	err = t.withLayoutRetry(ctx, func() (migration.View, error) { return t.viewOfPK(pk) },
		func(v migration.View) (fails []quorum.ReplicaFailure, err error) {
			all, fails, err = t.usageOnce(ctx, v, subject, usageRequest{pk, spans, v.Plan()})
			return fails, err
		})
	return all, err
}

func (t *Tables) usageOnce(ctx context.Context, v migration.View, subject string, req usageRequest) ([]merkle.Usage,
	[]quorum.ReplicaFailure, error) {
	ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	set := v.ReadSet()
	round := quorum.StartRound(t.quorum, t.topology.Nearest(set.Nodes), 0, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*usageResponse, error) {
			return methodUsage.Call(ctx, t.endpoint, to, &req)
		})
	defer round.Close()

	all := make([]merkle.Usage, len(req.Spans))
	tally := quorum.NewReadTally(set.ForReads())
	for reply := range round.Gather(ctx, 0, tally) {
		if reply.Err == nil && len(reply.Value.Usage) != len(all) {
			reply.Err = fmt.Errorf("usage of %d spans, asked for %d: %w", len(reply.Value.Usage), len(all),
				rpc.ErrMalformed)
		}
		if reply.Err == nil {
			for i, u := range reply.Value.Usage {
				all[i] = all[i].Max(u)
			}
		}
		tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
	}

	if tally.Verdict(false) != quorum.Acked {
		return nil, tally.Failures(), t.readQuorumError("read", subject, tally, round.Err())
	}
	return all, nil, nil
}
