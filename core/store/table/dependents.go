package table

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
)

const (
	// dependentBatchBytes limits the size of one message of dependents, so that a slow uplink can send it to all
	// replicas within the write timeout. A single dependent may be larger.
	dependentBatchBytes = 64 << 10
	// dependentLoadsMax is the number of concurrent calls of StoredDependents.Load for one replica.
	dependentLoadsMax = 32
)

// StoredDependents describes the dependents of a written row that were stored by earlier writes. Those may have reached
// other quorums, or the replicas of an earlier layout. A replica counts toward the write only if it has all the
// dependents, and the coordinator sends it those that it lacks.
//
// Source: DESIGN.md, "Dependents that precede their row".
type StoredDependents struct {
	replica.RequiredDependents
	// Load returns the dependent with the given sort key. It is called concurrently, and also after the write has
	// returned.
	Load func(ctx context.Context, sort []byte) (replica.Row, error)
}

// WriteDependents writes dependents to write quorums, ahead of the row that will own them. For began, see Write.Began.
//
// Errors: as Write. Cost: one round trip for every 64 KiB.
func (t *Tables) WriteDependents(ctx context.Context, subject string, pk []byte, began hlc.Stamp,
	dependents []replica.Row) error {
	for batch := range t.batchesOfDependents(dependents) {
		_, err := t.WriteOne(ctx, Write{Subject: subject, PK: pk, Began: began, Items: []WriteItem{{With: batch}}})
		if err != nil {
			return err
		}
	}
	return nil
}

// batchesOfDependents splits dependents into messages.
func (t *Tables) batchesOfDependents(dependents []replica.Row) iter.Seq[[]replica.Row] {
	limit := t.env.BatchLimit("table: bytes per batch of parts", dependentBatchBytes)
	return func(yield func([]replica.Row) bool) {
		start, size := 0, 0
		for i, dependent := range dependents {
			n := len(dependent.Sort) + len(dependent.Value)
			if i > start && size+n > limit {
				if !yield(dependents[start:i]) {
					return
				}
				start, size = i, 0
			}
			size += n
		}
		if start < len(dependents) {
			yield(dependents[start:])
		}
	}
}

// sendMissingDependents stores on one replica the dependents that it has reported as missing. header supplies the
// fields of the requests other than their rows.
func (t *Tables) sendMissingDependents(ctx context.Context, to rt.NodeID, header writeRequest,
	dependents *StoredDependents, missing []replica.DependentRef) error {
	rows := make([]replica.Row, len(missing))
	err := rt.Each(ctx, t.env, "load part", dependentLoadsMax, len(missing), func(ctx context.Context,
		i int) (err error) {
		sort, ok := dependents.SortKey(missing[i])
		if !ok {
			return fmt.Errorf("request for the unknown part %v: %w", missing[i], replica.ErrMalformedRow)
		}
		rows[i], err = dependents.Load(ctx, sort)
		return err
	})
	if err != nil {
		return err
	}

	for batch := range t.batchesOfDependents(rows) {
		req := header
		req.Items = [][]replica.Row{batch}
		resp, err := methodWrite.Call(ctx, t.endpoint, to, &req)
		if answer := writeVoteOf(quorum.Reply[*writeResponse]{Node: to, Value: resp, Err: err}, 0); answer.Err != nil {
			return answer.Err
		}
	}
	return nil
}

// dependentsFailure converts the error of a replica that could not be given its missing dependents. Only the text is
// kept, because a definite failure of that step does not rule out that another copy of the request is merged. An
// outdated layout is the exception, since the coordinator must react to it.
func dependentsFailure(err error) error {
	if errors.Is(err, migration.ErrOldLayout) {
		return err
	}
	return fmt.Errorf("it lacks parts of the row, and sending them failed: %v", err)
}

// resendWithDependents returns a replica's final response to a write, given its first. As long as the replica lacks
// dependents, it sends those, and then the same request. The timestamp stays, so this is not a retry that readers could
// observe.
func (t *Tables) resendWithDependents(ctx context.Context, to rt.NodeID, req *writeRequest,
	dependents *StoredDependents, resp *writeResponse) (*writeResponse, error) {
	for req.Dependents != nil && len(resp.MissingDependents) > 0 {
		header := writeRequest{PK: req.PK, Plan: req.Plan, Began: req.Began}
		err := t.sendMissingDependents(ctx, to, header, dependents, resp.MissingDependents)
		if err == nil {
			// If the write is speculative, its preconditions held before the replica looked for the dependents.
			resp, err = methodWrite.Call(ctx, t.endpoint, to, req)
		}
		if err != nil {
			return nil, dependentsFailure(err)
		}
	}
	return resp, nil
}

// coordinatorFor returns the coordinator that runs a conditional write.
func (t *Tables) coordinatorFor(c ConditionalWrite) *conditional.Coordinator {
	if c.Dependents == nil {
		return t.coordinator
	}
	return t.newCoordinator(replicasWithDependents{rowReplicas{t}, c})
}

// replicasWithDependents implements conditional.Replicas for a write with StoredDependents.
type replicasWithDependents struct {
	rowReplicas
	write ConditionalWrite
}

// Call requires the dependents in every phase that carries the write's own proposal. That includes its recovery and its
// decision, because another node may have spread the proposal to replicas that lack them.
func (r replicasWithDependents) Call(ctx context.Context, to rt.NodeID,
	req *replica.PaxosRequest) (*replica.FetchResponse, error) {
	if req.Proposal == nil || req.Proposal.Head.ID != r.write.ID {
		return r.rowReplicas.Call(ctx, to, req)
	}

	checked := *req
	checked.Dependents = &r.write.Dependents.RequiredDependents
	for {
		resp, err := r.rowReplicas.Call(ctx, to, &checked)
		if err != nil {
			return resp, err
		}
		if len(resp.MissingDependents) == 0 {
			return resp, nil
		}
		header := writeRequest{PK: req.Row.PK, Plan: req.Plan, Began: r.write.Began}
		if err := r.t.sendMissingDependents(ctx, to, header, r.write.Dependents, resp.MissingDependents); err != nil {
			return nil, dependentsFailure(err)
		}
	}
}
