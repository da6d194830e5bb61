package table

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
)

// FeatureRequiredParts lets a write name parts that a replica must have, and makes the digest of an incomplete row
// depend on which of its parts are present.
const FeatureRequiredParts membership.Feature = 4

const (
	// partBatchBytes limits the size of one message of parts, so that a slow uplink can send it to all replicas within
	// the write timeout. A single part may be larger.
	partBatchBytes = 64 << 10
	// partLoadsMax is the number of concurrent calls of StoredParts.Load for one replica.
	partLoadsMax = 32
)

// StoredParts describes the parts of a written row that were stored by earlier writes. Those may have reached other
// quorums, or the replicas of an earlier layout. With FeatureRequiredParts, a replica counts toward the write only
// if it has all the parts, and the coordinator sends it those that it lacks.
//
// Source: DESIGN.md, "Parts that precede their row".
type StoredParts struct {
	replica.RequiredParts
	// Load returns the part with the given sort key. It is called concurrently, and also after the write has returned.
	Load func(ctx context.Context, sort []byte) (replica.Row, error)
}

// WriteParts writes parts to write quorums, ahead of the row that will own them. For began, see Write.Began.
//
// Errors: as Write. Cost: one round trip for every 64 KiB.
func (t *Tables) WriteParts(ctx context.Context, subject string, pk []byte, began hlc.Stamp,
	parts []replica.Row) error {
	for batch := range t.batchesOfParts(parts) {
		_, err := t.WriteOne(ctx, Write{Subject: subject, PK: pk, Began: began, Items: []WriteItem{{With: batch}}})
		if err != nil {
			return err
		}
	}
	return nil
}

// batchesOfParts splits parts into messages.
func (t *Tables) batchesOfParts(parts []replica.Row) iter.Seq[[]replica.Row] {
	limit := t.env.BatchLimit("table: bytes per batch of parts", partBatchBytes)
	return func(yield func([]replica.Row) bool) {
		start, size := 0, 0
		for i, part := range parts {
			n := len(part.Sort) + len(part.Value)
			if i > start && size+n > limit {
				if !yield(parts[start:i]) {
					return
				}
				start, size = i, 0
			}
			size += n
		}
		if start < len(parts) {
			yield(parts[start:])
		}
	}
}

// requirementOf returns the form of parts that is sent to replicas, or nil if there is none or they may not support it.
func (t *Tables) requirementOf(parts *StoredParts) *replica.RequiredParts {
	if parts == nil || !t.hasFeature(FeatureRequiredParts) {
		return nil
	}
	return &parts.RequiredParts
}

// sendMissingParts stores on one replica the parts that it has reported as missing. header supplies the fields of the
// requests other than their rows.
func (t *Tables) sendMissingParts(ctx context.Context, to rt.NodeID, header writeRequest, parts *StoredParts,
	missing []replica.PartRef) error {
	rows := make([]replica.Row, len(missing))
	err := rt.Each(ctx, t.env, "load part", partLoadsMax, len(missing), func(ctx context.Context, i int) (err error) {
		sort, ok := parts.SortKey(missing[i])
		if !ok {
			return fmt.Errorf("request for the unknown part %v: %w", missing[i], replica.ErrMalformedRow)
		}
		rows[i], err = parts.Load(ctx, sort)
		return err
	})
	if err != nil {
		return err
	}

	for batch := range t.batchesOfParts(rows) {
		req := header
		req.Items = [][]replica.Row{batch}
		resp, err := methodWrite.Call(ctx, t.endpoint, to, &req)
		if answer := writeVoteOf(quorum.Reply[*writeResponse]{Node: to, Value: resp, Err: err}, 0); answer.Err != nil {
			return answer.Err
		}
	}
	return nil
}

// partsFailure converts the error of a replica that could not be given its missing parts. Only the text is kept,
// because a definite failure of that step does not rule out that another copy of the request is merged. An outdated
// layout is the exception, since the coordinator must react to it.
func partsFailure(err error) error {
	if errors.Is(err, migration.ErrOldLayout) {
		return err
	}
	return fmt.Errorf("it lacks parts of the row, and sending them failed: %v", err)
}

// resendWithParts returns a replica's final response to a write, given its first. As long as the replica lacks parts,
// it sends those, and then the same request. The timestamp stays, so this is not a retry that readers could observe.
func (t *Tables) resendWithParts(ctx context.Context, to rt.NodeID, req *writeRequest, parts *StoredParts,
	resp *writeResponse) (*writeResponse, error) {
	for req.Parts != nil && len(resp.MissingParts) > 0 {
		header := writeRequest{PK: req.PK, Plan: req.Plan, Began: req.Began}
		err := t.sendMissingParts(ctx, to, header, parts, resp.MissingParts)
		if err == nil {
			// If the write is speculative, its preconditions held before the replica looked for the parts.
			resp, err = methodWrite.Call(ctx, t.endpoint, to, req)
		}
		if err != nil {
			return nil, partsFailure(err)
		}
	}
	return resp, nil
}

// coordinatorFor returns the coordinator that runs a conditional write.
func (t *Tables) coordinatorFor(c ConditionalWrite) *conditional.Coordinator {
	if t.requirementOf(c.Parts) == nil {
		return t.coordinator
	}
	return t.newCoordinator(replicasWithParts{rowReplicas{t}, c})
}

// replicasWithParts implements conditional.Replicas for a write with StoredParts.
type replicasWithParts struct {
	rowReplicas
	write ConditionalWrite
}

// Call requires the parts in every phase that carries the write's own proposal. That includes its recovery and its
// decision, because another node may have spread the proposal to replicas that lack them.
func (r replicasWithParts) Call(ctx context.Context, to rt.NodeID, req *replica.PaxosRequest) (*replica.FetchResponse,
	error) {
	if req.Proposal == nil || req.Proposal.Head.ID != r.write.ID {
		return r.rowReplicas.Call(ctx, to, req)
	}

	checked := *req
	checked.Parts = &r.write.Parts.RequiredParts
	for {
		resp, err := r.rowReplicas.Call(ctx, to, &checked)
		if err != nil || len(resp.MissingParts) == 0 {
			return resp, err
		}
		header := writeRequest{PK: req.Row.PK, Plan: req.Plan, Began: r.write.Began}
		if err := r.t.sendMissingParts(ctx, to, header, r.write.Parts, resp.MissingParts); err != nil {
			return nil, partsFailure(err)
		}
	}
}
