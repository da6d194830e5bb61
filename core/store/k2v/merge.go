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

// mergeRequest carries items from the replica that wrote them.
type mergeRequest struct {
	Parts []mergePart    `cbor:"1,keyasint"`
	Plan  migration.Plan `cbor:"2,keyasint,omitzero"`
}

type mergePart struct {
	PK   []byte         `cbor:"1,keyasint"`
	Rows []replica.Row  `cbor:"2,keyasint"`
	plan migration.Plan // under which this node accepted its own writes of them
}

// mergeResponse says that the items are stored.
type mergeResponse struct {
	// Syncing says that the replica may lack acknowledged state: write locks of buckets, and layouts under
	// which it refused writes.
	Syncing bool `cbor:"1,keyasint,omitempty"`
}

// methodMerge goes from a replica to another one: it merges the items that the sender has written.
var methodMerge = rpc.NewMethod[mergeRequest, mergeResponse]("k2v.merge", rpc.Meta)

// replicate sends items that this node has written to a write quorum of every live set of each.
func (s *Store) replicate(ctx context.Context, parts []mergePart, subject string) error {
	merges, err := s.merges(parts)
	if err != nil {
		return err
	}
	return rt.Each(ctx, s.env, "k2v merge", parallelMax, len(merges), func(ctx context.Context, i int) error {
		return s.merge(ctx, merges[i], subject)
	})
}

// mergeCall is a message and its replicas.
type mergeCall struct {
	mergeRequest
	view migration.View
}

// merges groups parts into messages: parts with the same replicas share a message.
func (s *Store) merges(parts []mergePart) (all []*mergeCall, err error) {
	var order []string
	views, byPlace := map[string]migration.View{}, map[string][]mergePart{}
	for _, p := range parts {
		view, err := s.viewOf(p.PK)
		if err != nil {
			return nil, err
		}
		name := targetsKey(view)
		if _, ok := views[name]; !ok {
			views[name], order = view, append(order, name)
		}
		byPlace[name] = append(byPlace[name], p)
	}
	for _, name := range order {
		for _, req := range split(byPlace[name]) {
			req.Plan = views[name].Plan()
			all = append(all, &mergeCall{req, views[name]})
		}
	}
	return all, nil
}

// split splits rows into messages of at most chunkMax.
func split(parts []mergePart) (chunks []mergeRequest) {
	size := chunkMax + 1
	for _, p := range parts {
		open := false
		for _, row := range p.Rows {
			n := len(row.Value) + len(row.Sort) + len(p.PK)
			if size+n > chunkMax {
				chunks, size, open = append(chunks, mergeRequest{}), 0, false
			}
			c := &chunks[len(chunks)-1]
			if !open {
				c.Parts, open = append(c.Parts, mergePart{PK: p.PK, plan: p.plan}), true
			}
			last := &c.Parts[len(c.Parts)-1]
			last.Rows = append(last.Rows, row)
			size += n
		}
	}
	return chunks
}

func (r *mergeRequest) size() (n int64) {
	for _, p := range r.Parts {
		for _, row := range p.Rows {
			n += int64(len(row.Value) + len(row.Sort) + len(p.PK))
		}
	}
	return n
}

// merge sends items to the other replicas. Replicas may refuse an old plan, so that it misses its quorum.
// Then it learns the newer layout and sends each item to the sets that are live there.
func (s *Store) merge(ctx context.Context, m *mergeCall, subject string) error {
	tally := s.mergeAt(ctx, m.view, &m.mergeRequest)
	if tally.Verdict(false) == quorum.Acked && quorum.InTime(s.env, ctx) {
		return nil
	}
	if s.replanned(ctx, m, tally) {
		return s.replicate(ctx, m.Parts, subject)
	}
	s.quorum.Missed("k2v write")
	return tally.Missed(subject, s.topology.Describe, true)
}

// replanned learns the layout of a replica that refused an older one, and reports whether the items have
// other replicas now. That holds for all or none, since all had the same plan.
func (s *Store) replanned(ctx context.Context, m *mergeCall, tally *quorum.Tally) bool {
	current := func() (migration.View, error) { return s.viewOf(m.Parts[0].PK) }
	return quorum.Learn(ctx, s.topology, tally.Failures(), quorum.Replanned(m.Plan, current))
}

// mergeAt sends items to the replicas and counts their answers. W replicas of the planned set must be in
// sync, and W of each other live set must have stored the items. If this node wrote some of them under
// another plan, it calls itself too, to confirm them under this one.
func (s *Store) mergeAt(ctx context.Context, view migration.View, req *mergeRequest) *quorum.Tally {
	tally := quorum.NewTally(view, true)
	to := slices.Clone(s.topology.Nearest(view.Targets()))
	if !slices.ContainsFunc(req.Parts, func(p mergePart) bool { return p.plan != req.Plan }) {
		tally.Add(s.env.Self(), quorum.Answer{Vote: quorum.Newest})
		to = slices.DeleteFunc(to, func(n rt.NodeID) bool { return n == s.env.Self() })
	}
	round := quorum.Start(s.quorum, to, 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*mergeResponse, error) {
			return methodMerge.Call(ctx, s.endpoint, to, req)
		})
	for reply := range round.Gather(ctx, 0, tally) {
		vote := quorum.Newest
		if reply.Err == nil && reply.Value.Syncing {
			vote = quorum.Stored
		}
		tally.Add(reply.Node, reply.Answer(vote))
	}
	round.Detach(req.size())
	return tally
}

// handleMerge merges items that another replica has written.
func (s *Store) handleMerge(ctx context.Context, from rt.NodeID, req *mergeRequest) (*mergeResponse, error) {
	resp := &mergeResponse{}
	err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, p := range req.Parts {
			if len(p.PK) != itemPKLen {
				return fmt.Errorf("partition key of %d bytes: %w", len(p.PK), rpc.ErrMalformed)
			}
			inSync, err := migration.AdmitWrite(s.env, rows(p.PK).Records(), req.Plan)
			if err != nil {
				return err
			}
			resp.Syncing = !inSync
			if err := s.admit(rows, bucket.BucketID(p.PK[:len(bucket.BucketID{})])); err != nil {
				return err
			}
			if err := rows(p.PK).ApplyRows(p.Rows); err != nil {
				return err
			}
		}
		return nil
	})
	return resp, s.tables.Suspect(from, err)
}
