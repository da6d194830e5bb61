package object

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// findOrphansOwnersMax is the maximum number of owners per look-up request, all of which are checked in one
// transaction.
const findOrphansOwnersMax = 256

// findOrphans asks every replica of a bucket about the given owners, and returns the references of the owners
// that all replicas report as orphaned.
func (l *orphanScanner) findOrphans(ctx context.Context, b bucket.BucketID, all []*ownerRefs) (refs []block.RefID,
	err error) {
	view, err := l.s.topology.View(layout.PrefixOf(pkOf(b)))
	if err != nil || len(view.Live) != 1 { // retry in a later pass if a layout migration is in progress
		return nil, err
	}
	set := view.Live[0]
	req := &findOrphansRequest{Bucket: b, Version: set.Version}
	for _, o := range all {
		req.Owners = append(req.Owners, o.ownerQuery)
	}
	orphaned := slices.Repeat([]bool{true}, len(all))
	lock := l.s.env.NewLock()
	err = rt.Each(ctx, l.s.env, "look up owners", len(set.Nodes), len(set.Nodes),
		func(ctx context.Context, i int) error {
			ctx, cancel := l.s.env.WithTimeout(ctx, replica.ReadTimeout)
			defer cancel()
			resp, err := methodFindOrphans.Call(ctx, l.s.endpoint, set.Nodes[i], req)
			if err != nil {
				return fmt.Errorf("cannot release orphaned blocks without a response from every replica: %s: %w",
					l.s.topology.Describe(set.Nodes[i]), err)
			}
			lock.Lock()
			defer lock.Unlock()
			for j := range orphaned {
				orphaned[j] = orphaned[j] && j < len(resp.Orphaned) && resp.Orphaned[j]
			}
			return nil
		})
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

func (s *Store) handleFindOrphans(ctx context.Context, _ rt.NodeID, req *findOrphansRequest) (*findOrphansResponse,
	error) {
	if len(req.Owners) > findOrphansOwnersMax {
		return nil, fmt.Errorf("look-up request has %d owners, at most %d are allowed: %w", len(req.Owners),
			findOrphansOwnersMax, replica.ErrMalformedRow)
	}
	resp := &findOrphansResponse{Orphaned: make([]bool, len(req.Owners))}

	// Nearly all owners are in use. That answer is always safe, so it need not wait for the writes of clients, or
	// hold them up.
	var suspects []int
	err := s.tables.ViewLocal(pkOf(req.Bucket), func(r *replica.Reader) error {
		for i, o := range req.Owners {
			if !s.rows.hasContent(r, o.Key, o.Owner) {
				suspects = append(suspects, i)
			}
		}
		return nil
	})
	if err != nil || len(suspects) == 0 {
		return resp, err
	}

	err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(pkOf(req.Bucket))
		if err = migration.AdmitIfNotMigrating(s.env, tx.Records(), req.Version); err != nil {
			return err // this replica may lack the rows that reference the owners
		}
		for _, i := range suspects {
			if resp.Orphaned[i], err = s.rows.isOrphaned(tx, req.Owners[i]); err != nil {
				return err
			}
		}
		return nil
	})
	return resp, err
}

// isOrphaned reports whether no local row references an owner and none ever will, because an upload that
// began before the purge mark can no longer commit. If the owner is too recent to decide, it is recorded as
// garbage, which triggers a GC round.
func (r *Tables) isOrphaned(tx *replica.Tx, o ownerQuery) (bool, error) {
	if r.hasContent(&tx.Reader, o.Key, o.Owner) {
		return false, nil
	}
	if used, err := r.isUsed(&tx.Reader, o); used { // even if its block list is missing on this replica
		return false, err
	}
	gc, err := tx.GCState()
	if err != nil || o.NewestRef <= gc.Purged && gc.PurgeMarkIsFinal() {
		return err == nil, err
	}
	return false, r.markUnreferenced(tx, o.Key, o.Owner, o.NewestRef)
}
