package k2v

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// mergeRequest replicates items from the replica that wrote them to another replica.
type mergeRequest struct {
	Partitions []partitionRows `cbor:"1,keyasint"`
	Plan       migration.Plan  `cbor:"2,keyasint,omitzero"`
}

type partitionRows struct {
	PK   []byte         `cbor:"1,keyasint"`
	Rows []replica.Row  `cbor:"2,keyasint"`
	plan migration.Plan // plan under which this node has stored the rows, or zero if it has not
	// UseReserve is set if it was set in a write of these rows.
	UseReserve bool `cbor:"3,keyasint,omitempty"`
}

// mergeResponse acknowledges that the items are stored.
type mergeResponse struct {
	// Syncing is set if the replica is not in sync, and so may be missing bucket write locks and layout
	// fences.
	Syncing bool `cbor:"1,keyasint,omitempty"`
}

// methodMerge sends newly written items from one replica to another, which merges them.
var methodMerge = rpc.NewMethod[mergeRequest, mergeResponse]("k2v.merge", rpc.Meta)

// replicateItems sends items to a write quorum of each of their live replica sets.
func (s *Store) replicateItems(ctx context.Context, partitions []partitionRows, subject string) error {
	merges, err := s.batchMerges(partitions)
	if err != nil {
		return err
	}
	return rt.Each(ctx, s.Env, "k2v merge", parallelMax, len(merges), func(ctx context.Context, i int) error {
		return s.sendMerge(ctx, merges[i], subject)
	})
}

// mergeCall is a mergeRequest together with the replicas to send it to.
type mergeCall struct {
	mergeRequest
	view migration.View
}

// batchMerges groups partitions by replica set and splits each group into messages.
func (s *Store) batchMerges(partitions []partitionRows) (all []*mergeCall, err error) {
	var order []string
	views, byPlace := map[string]migration.View{}, map[string][]partitionRows{}
	for _, p := range partitions {
		view, err := s.viewOf(p.PK)
		if err != nil {
			return nil, err
		}
		name := replicaSetKey(view)
		if _, ok := views[name]; !ok {
			views[name], order = view, append(order, name)
		}
		byPlace[name] = append(byPlace[name], p)
	}

	sizeMax := s.Env.BatchLimit("k2v: bytes per merge request", chunkMax)
	for _, name := range order {
		for _, req := range splitIntoMessages(byPlace[name], sizeMax) {
			req.Plan = views[name].Plan()
			all = append(all, &mergeCall{req, views[name]})
		}
	}
	return all, nil
}

// splitIntoMessages distributes rows over merge requests of at most sizeMax bytes.
func splitIntoMessages(partitions []partitionRows, sizeMax int) (chunks []mergeRequest) {
	size := sizeMax + 1
	for _, p := range partitions {
		open := false
		for _, row := range p.Rows {
			n := len(row.Value) + len(row.Sort) + len(p.PK)
			if size+n > sizeMax {
				chunks = append(chunks, mergeRequest{})
				size = 0
				open = false
			}
			c := &chunks[len(chunks)-1]
			if !open {
				c.Partitions = append(c.Partitions, partitionRows{PK: p.PK, plan: p.plan, UseReserve: p.UseReserve})
				open = true
			}
			last := &c.Partitions[len(c.Partitions)-1]
			last.Rows = append(last.Rows, row)
			size += n
		}
	}
	return chunks
}

func (r *mergeRequest) size() (n int64) {
	for _, p := range r.Partitions {
		for _, row := range p.Rows {
			n += int64(len(row.Value) + len(row.Sort) + len(p.PK))
		}
	}
	return n
}

// sendMerge sends items to the other replicas and waits for a write quorum. If it misses the quorum because
// replicas reject an outdated plan, it fetches the newer layout and sends each item to that layout's live
// replica sets.
func (s *Store) sendMerge(ctx context.Context, m *mergeCall, subject string) error {
	tally := s.broadcastMerge(ctx, m.view, &m.mergeRequest)
	if tally.Verdict(false) == quorum.Acked && quorum.BeforeDeadline(s.Env, ctx) {
		if !tally.AssertReadable(s.Env) {
			return quorum.CoordinatorError("write", subject, rt.ErrAssertion, true)
		}
		return nil
	}
	if s.learnNewerLayout(ctx, m, tally) {
		return s.replicateItems(ctx, m.Partitions, subject)
	}
	s.Quorum.CountFailure("k2v_write")
	return tally.QuorumError(subject, s.Topology.Describe, true)
}

// learnNewerLayout fetches the layout from a replica that rejected an outdated plan, and reports whether the
// plan of the items has changed. All items of a call share one plan, so checking the first is sufficient.
func (s *Store) learnNewerLayout(ctx context.Context, m *mergeCall, tally *quorum.Tally) bool {
	current := func() (migration.View, error) { return s.viewOf(m.Partitions[0].PK) }
	return quorum.RefreshLayout(ctx, s.Topology, tally.Failures(), quorum.PlanChanged(m.Plan, current))
}

// broadcastMerge sends items to the replicas and tallies their answers. Success requires W in-sync replicas
// of the planned set, and W replicas of every other live set. Unless this node has stored all of the items
// under the current plan, it also sends the request to itself, if it is a replica.
func (s *Store) broadcastMerge(ctx context.Context, view migration.View, req *mergeRequest) *quorum.Tally {
	tally := quorum.NewTally(view, true)
	to := slices.Clone(s.Topology.Nearest(view.Targets()))
	if !slices.ContainsFunc(req.Partitions, func(p partitionRows) bool { return p.plan != req.Plan }) {
		tally.Add(s.Env.Self(), quorum.WriteAnswer{Vote: quorum.Newest})
		to = slices.DeleteFunc(to, func(n rt.NodeID) bool { return n == s.Env.Self() })
	}

	round := quorum.StartRound(s.Quorum, to, 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*mergeResponse, error) {
			return methodMerge.Call(ctx, s.Endpoint, to, req)
		})

	for reply := range round.Gather(ctx, 0, tally) {
		vote := quorum.Newest
		if reply.Err == nil && reply.Value.Syncing {
			vote = quorum.Stored
		}
		tally.Add(reply.Node, reply.ToAnswer(vote))
	}
	round.FinishInBackground(req.size())
	return tally
}

// handleMerge merges items that another replica has written, or that a poll has found.
//
// A successful response counts toward the sender's write quorum, so it follows the commit. All items are stored
// in one transaction, or none is. The request's plan names the layout version by which the sender chose the
// replicas.
func (s *Store) handleMerge(ctx context.Context, from rt.NodeID, req *mergeRequest) (*mergeResponse, error) {
	// A node that has not heard of that layout could acknowledge the items, and then drop them as belonging to
	// other nodes. Fetching the layout takes the network, so it precedes the transaction.
	for _, p := range req.Partitions {
		if err := s.Tables.LearnLayout(ctx, from, p.PK, req.Plan); err != nil {
			return nil, err
		}
	}

	resp := &mergeResponse{}
	err := s.updateItems(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, p := range req.Partitions {
			if len(p.PK) != itemPKLen {
				return fmt.Errorf("partition key of %d bytes: %w", len(p.PK), rpc.ErrMalformed)
			}

			// An outdated plan is refused in the transaction that stores the items. A new replica that copies
			// this one therefore either finds them, or the sender has to plan again and include it.
			inSync, err := migration.AdmitWrite(s.Env, rows(p.PK).Records(), req.Plan)
			if err != nil {
				return err
			}
			resp.Syncing = !inSync

			// The deletion of a bucket locks it, and then asks whether it is empty. No write may reach its
			// quorum after that answer.
			if err := s.checkWriteLock(rows, bucket.BucketID(p.PK[:len(bucket.BucketID{})])); err != nil {
				return err
			}

			// The rows are whole items, which are joined with the local ones, so a repeated or late request is
			// harmless. A write that was allowed to use the space reserved for a full disk may do so here too.
			tx := rows(p.PK)
			tx.UseReserve(p.UseReserve)
			if err := tx.ApplyRows(p.Rows); err != nil {
				return err
			}
		}
		return nil
	})
	return resp, s.Tables.Repairer.ReportFutureStamp(from, err)
}
