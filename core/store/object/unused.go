package object

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

type findUnusedRequest struct {
	Bucket bucket.BucketID `cbor:"1,keyasint"`
	Owners []ownerQuery    `cbor:"2,keyasint"`
	Plan   migration.Plan  `cbor:"3,keyasint,omitzero"`
}

type findUnusedResponse struct {
	Unused []bool `cbor:"1,keyasint"` // one entry per requested owner
}

// methodFindUnused is sent by a node that cannot repair a block to the replicas of its bucket, to ask whether any
// object needs the block at present.
var methodFindUnused = rpc.NewMethod[findUnusedRequest, findUnusedResponse]("object.find_unused", rpc.Meta)

// FindUnusedOwners implements repair.OwnerChecker. Unlike an orphan, an unused owner may still be committed, so the
// result must never cause a deletion.
func (s *Store) FindUnusedOwners(ctx context.Context, refs []block.Ref) []bool {
	ctx, cancel := s.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	var buckets []bucket.BucketID
	owners, unused := map[bucket.BucketID][]ownerQuery{}, map[block.Owner]bool{}
	for _, r := range refs {
		b := bucket.BucketID(r.Bucket)
		if owners[b] == nil {
			buckets = append(buckets, b)
		}
		if _, seen := unused[r.Owner]; !seen {
			owners[b], unused[r.Owner] = append(owners[b], ownerQuery{Key: []byte(r.Key), Owner: r.Owner}), false
		}
	}
	for _, b := range buckets {
		for batch := range slices.Chunk(owners[b], findOrphansOwnersMax) {
			for i, is := range s.askWhetherUnused(ctx, b, batch) {
				unused[batch[i].Owner] = is
			}
		}
	}
	result := make([]bool, len(refs))
	for i, r := range refs {
		result[i] = unused[r.Owner]
	}
	return result
}

// askWhetherUnused reports for each owner whether all replicas that responded find it unused. It returns nil unless
// they form a read quorum, which is certain to know every acknowledged write.
func (s *Store) askWhetherUnused(ctx context.Context, b bucket.BucketID, owners []ownerQuery) []bool {
	view, err := s.topology.View(layout.PrefixOf(pkOf(b)))
	if err != nil {
		return nil
	}
	set, req := view.ReadSet(), &findUnusedRequest{Bucket: b, Owners: owners, Plan: view.Plan()}
	answers := make([][]bool, len(set.Nodes))
	err = rt.Each(ctx, s.env, "find unused owners", len(set.Nodes), len(set.Nodes),
		func(ctx context.Context, i int) error {
			if id := set.Nodes[i]; id == s.env.Self() || s.endpoint.Connected(id) {
				resp, err := methodFindUnused.Call(ctx, s.endpoint, id, req)
				if err == nil && len(resp.Unused) == len(owners) {
					answers[i] = resp.Unused
				}
			}
			return nil
		})
	answered := func(id rt.NodeID) bool { return answers[slices.Index(set.Nodes, id)] != nil }
	if err != nil && ctx.Err() == nil || !set.HasReadQuorum(answered) {
		return nil
	}
	unused := slices.Repeat([]bool{true}, len(owners))
	for _, answer := range answers {
		for i, is := range answer {
			unused[i] = unused[i] && is
		}
	}
	return unused
}

func (s *Store) handleFindUnused(_ context.Context, _ rt.NodeID, req *findUnusedRequest) (*findUnusedResponse, error) {
	if len(req.Owners) > findOrphansOwnersMax {
		return nil, fmt.Errorf("request has %d owners, at most %d are allowed: %w", len(req.Owners),
			findOrphansOwnersMax, rpc.ErrMalformed)
	}
	resp := &findUnusedResponse{Unused: make([]bool, len(req.Owners))}
	return resp, s.tables.ViewLocal(pkOf(req.Bucket), func(r *replica.Reader) error {
		if err := migration.AdmitRead(s.env, r.Records(), req.Plan); err != nil {
			return err
		}
		for i, o := range req.Owners {
			used, err := s.rows.isUsed(r, o)
			if err != nil {
				return err
			}
			resp.Unused[i] = !used
		}
		return nil
	})
}

// isUsed reports whether a local object, version or part references an owner, or an undecided conditional write may.
func (r *Tables) isUsed(reader *replica.Reader, o ownerQuery) (bool, error) {
	open, _, err := reader.Acceptor(replica.Object, o.Key)
	if err != nil || open.Accepted != nil {
		return true, err
	}
	named, err := r.currentOwners(reader, o.Key)
	if err != nil || named[o.Owner] || r.findAttemptByOwner(reader, o.Key, o.Owner) != nil {
		return true, err
	}
	of, err := r.findVersionByOwner(reader, o.Key, o.Owner)
	return of != nil || err != nil, err
}
