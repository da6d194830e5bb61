package reclaim

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// A block is kept by references, each of which names its owner: an object version or one attempt to upload a
// part. References are stored with the block, and owners with the bucket, often on other nodes. An owner is
// orphaned if no row uses it and none ever will, as after an interrupted upload. Its references are then
// released, which frees the blocks for good.

// findOrphansOwnersMax is the maximum number of owners per look-up request.
const findOrphansOwnersMax = 256

// findOrphans asks every replica of a bucket about the given owners, and returns the references of the owners
// that all replicas report as orphaned.
func (s *OrphanScanner) findOrphans(ctx context.Context, b bucket.BucketID, all []*ownerRefs) (refs []block.RefID,
	err error) {
	view, err := s.config.Topology.View(layout.PrefixOf(model.PartitionKeyOf(b)))
	if err != nil {
		return nil, err
	}

	// During a layout migration the bucket has two replica sets, and either may lack rows.
	if len(view.Live) != 1 {
		return nil, nil // a later pass tries again
	}
	set := view.Live[0]
	req := &findOrphansRequest{Bucket: b, Version: set.Version}
	for _, o := range all {
		req.Owners = append(req.Owners, o.ownerQuery)
	}

	// One replica that still has an owner, or does not answer, is enough to keep its references. A quorum would
	// not do: a write that reached a single replica can still spread to the others, and then needs its blocks.
	orphaned := slices.Repeat([]bool{true}, len(all))
	lock := s.config.Env.NewLock()
	err = rt.Each(ctx, s.config.Env, "look up owners", len(set.Nodes), len(set.Nodes),
		func(ctx context.Context, i int) error {
			ctx, cancel := s.config.Env.WithTimeout(ctx, replica.ReadTimeout)
			defer cancel()
			resp, err := methodFindOrphans.Call(ctx, s.config.Endpoint, set.Nodes[i], req)
			if err != nil {
				return fmt.Errorf("cannot release orphaned blocks without a response from every replica: %s: %w",
					s.config.Topology.Describe(set.Nodes[i]), err)
			}
			lock.Lock()
			defer lock.Unlock()
			for j := range orphaned {
				orphaned[j] = orphaned[j] && j < len(resp.Orphaned) && resp.Orphaned[j]
			}
			return nil
		})

	// After an error, orphaned lacks the objections of some replica, so nothing is released.
	for i, o := range all {
		if err == nil && orphaned[i] {
			refs = append(refs, o.refs...)
		}
	}
	return refs, err
}

// ownerQuery identifies a block owner to look up, with the timestamp of its newest reference.
type ownerQuery struct {
	Key       []byte      `cbor:"1,keyasint"`
	Owner     block.Owner `cbor:"2,keyasint"`
	NewestRef hlc.Stamp   `cbor:"3,keyasint"`
}

type findOrphansRequest struct {
	Bucket  bucket.BucketID `cbor:"1,keyasint"`
	Owners  []ownerQuery    `cbor:"2,keyasint"`
	Version uint64          `cbor:"3,keyasint"` // layout version
}

type findOrphansResponse struct {
	Orphaned []bool `cbor:"1,keyasint"` // one entry per requested owner
}

// methodFindOrphans is sent by a node that stores blocks to a replica of their bucket, to ask which block owners
// are permanently gone.
var methodFindOrphans = rpc.NewMethod[findOrphansRequest, findOrphansResponse]("object.find_orphans", rpc.Meta)

// handleFindOrphans reports which of the requested owners are orphaned according to this replica of their
// bucket. In doubt it answers false, which only keeps blocks for longer.
func (r *Reclaimer) handleFindOrphans(ctx context.Context, _ rt.NodeID, req *findOrphansRequest) (*findOrphansResponse,
	error) {
	if len(req.Owners) > findOrphansOwnersMax {
		return nil, fmt.Errorf("look-up request has %d owners, at most %d are allowed: %w", len(req.Owners),
			findOrphansOwnersMax, replica.ErrMalformedRow)
	}
	resp := &findOrphansResponse{Orphaned: make([]bool, len(req.Owners))}

	// Removals are suspended after a restore, in which this node may have lost the rows of the owners. The
	// salvage command can recover their objects only if all nodes keep the blocks.
	if r.config.Blocks.Local.KeepsUnreferenced() {
		return resp, nil
	}

	// Nearly all owners are in use. That answer is always safe, so it need not wait for the writes of clients, or
	// hold them up.
	var suspects []int
	err := r.config.Tables.Store.ViewLocal(model.PartitionKeyOf(req.Bucket), func(reader *replica.Reader) error {
		for i, o := range req.Owners {
			if !r.config.Rows.HasContent(reader, o.Key, o.Owner) {
				suspects = append(suspects, i)
			}
		}
		return nil
	})
	if err != nil {
		return resp, err
	}
	if len(suspects) == 0 {
		return resp, nil
	}

	// During a migration, this replica may lack the rows that reference the owners.
	admit := func(records kv.Reader) error {
		return migration.AdmitIfNotMigrating(r.config.Env, records, req.Version)
	}

	// A missing row is not enough, because the upload may still be running. IsOrphaned also requires that
	// garbage collection has passed the owner's newest reference, after which the upload cannot commit.
	// Otherwise it writes a record that triggers such a collection, which is why this takes write transactions.
	err = r.config.Tables.Store.UpdateInSlices(ctx, len(suspects), admit,
		func(rows func([]byte) *replica.Tx, n int) (err error) {
			tx, i := rows(model.PartitionKeyOf(req.Bucket)), suspects[n]
			o := req.Owners[i]
			resp.Orphaned[i], err = r.config.Rows.IsOrphaned(tx, o.Key, o.Owner, o.NewestRef)
			if err != nil && !r.config.Tables.Store.IsBeyondRepair(err) { // a lost row keeps only its own key's blocks
				return err
			}
			return nil
		})
	return resp, err
}
