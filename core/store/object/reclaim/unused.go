package reclaim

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
	"granary/core/store/object/model"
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
func (r *Reclaimer) FindUnusedOwners(ctx context.Context, refs []block.Ref) []bool {
	ctx, cancel := r.config.Env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()

	// Many references share an owner, and each owner is asked about once.
	var buckets []bucket.BucketID
	owners, unused := map[bucket.BucketID][]ownerQuery{}, map[block.Owner]bool{}
	for _, ref := range refs {
		if ref.Key == "" { // the reference replaces a lost one, and its owner may be in use
			continue
		}
		b := bucket.BucketID(ref.Bucket)
		if owners[b] == nil {
			buckets = append(buckets, b)
		}
		if _, seen := unused[ref.Owner]; !seen {
			owners[b], unused[ref.Owner] = append(owners[b], ownerQuery{Key: []byte(ref.Key), Owner: ref.Owner}), false
		}
	}

	ownersMax := r.config.Env.BatchLimit("unused blocks: owners per request", findOrphansOwnersMax)
	for _, b := range buckets {
		for batch := range slices.Chunk(owners[b], ownersMax) {
			for i, is := range r.askWhetherUnused(ctx, b, batch) {
				unused[batch[i].Owner] = is
			}
		}
	}

	result := make([]bool, len(refs))
	for i, ref := range refs {
		result[i] = unused[ref.Owner]
	}
	return result
}

// askWhetherUnused reports for each owner whether all replicas that responded find it unused. It returns nil unless
// they form a read quorum, which is certain to know every acknowledged write.
func (r *Reclaimer) askWhetherUnused(ctx context.Context, b bucket.BucketID, owners []ownerQuery) []bool {
	view, err := r.config.Topology.View(layout.PrefixOf(model.PartitionKeyOf(b)))
	if err != nil {
		return nil
	}

	set, req := view.ReadSet(), &findUnusedRequest{Bucket: b, Owners: owners, Plan: view.Plan()}
	answers := make([][]bool, len(set.Nodes))
	err = rt.Each(ctx, r.config.Env, "find unused owners", len(set.Nodes), len(set.Nodes),
		func(ctx context.Context, i int) error {
			if id := set.Nodes[i]; id == r.config.Env.Self() || r.config.Endpoint.Connected(id) {
				resp, err := methodFindUnused.Call(ctx, r.config.Endpoint, id, req)
				if err == nil && len(resp.Unused) == len(owners) {
					answers[i] = resp.Unused
				}
			}
			return nil
		})

	answered := func(id rt.NodeID) bool { return answers[slices.Index(set.Nodes, id)] != nil }
	hasFailed := err != nil && ctx.Err() == nil // after a timeout, the answers so far may suffice
	if hasFailed || !set.HasReadQuorum(answered) {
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

func (r *Reclaimer) handleFindUnused(_ context.Context, _ rt.NodeID, req *findUnusedRequest) (*findUnusedResponse,
	error) {
	if len(req.Owners) > findOrphansOwnersMax {
		return nil, fmt.Errorf("request has %d owners, at most %d are allowed: %w", len(req.Owners),
			findOrphansOwnersMax, rpc.ErrMalformed)
	}

	resp := &findUnusedResponse{Unused: make([]bool, len(req.Owners))}
	return resp, r.config.Tables.Store.ViewLocal(model.PartitionKeyOf(req.Bucket), func(reader *replica.Reader) error {
		if err := migration.AdmitRead(r.config.Env, reader.Records(), req.Plan); err != nil {
			return err
		}
		for i, o := range req.Owners {
			used, err := r.config.Rows.IsUsed(reader, o.Key, o.Owner)
			if err != nil {
				return err
			}
			resp.Unused[i] = !used
		}
		return nil
	})
}
