package object

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// ReferencesJob is the name of the background job that finds and releases orphaned block references.
const ReferencesJob = "references"

// findOrphansOwnersMax is the maximum number of owners per look-up request, all of which are checked in one
// transaction.
const findOrphansOwnersMax = 256

// orphanScanner finds block references whose owners no longer exist. Interrupted uploads leave such
// references, and so does a lost release after an owner is freed.
type orphanScanner struct {
	s      *Store
	job    *job.Job
	passes int
	// expedited is set if garbage collection was expedited at any time during the current pass.
	expedited bool
}

func newOrphanScanner(s *Store, jobs *job.Registry) *orphanScanner {
	return &orphanScanner{s: s, job: jobs.NewJob(ReferencesJob, "block references checked")}
}

// ownerRefs is an owner and the blocks it references on this node, within one page of the scan.
type ownerRefs struct {
	ownerQuery
	hashes []block.Hash
}

// runPass checks this node's share of its block references. The share rotates among a block's replicas, so
// each node checks all of its references within as many passes as there are replicas. An expedited pass checks all
// of them.
func (l *orphanScanner) runPass(ctx context.Context) (failed error) {
	l.passes++
	l.expedited = false
	l.job.BeginPass(0)
	for from, more := []byte(nil), true; more; {
		page, next, err := l.s.blocks.Local.Index.ListReferences(from, findOrphansOwnersMax)
		if err != nil {
			return err
		}
		l.expedited = l.expedited || l.s.tables.GCExpedited()
		buckets, owners := l.groupByOwner(page)
		for _, b := range buckets {
			if err := l.releaseOrphans(ctx, b, owners[b]); err != nil && failed == nil {
				failed = err
			}
		}
		l.job.AddDone(int64(len(page)))
		if err := l.job.WaitWhilePaused(ctx); err != nil {
			return err
		}
		from, more = next, next != nil
	}
	return failed
}

// groupByOwner groups a page of references by bucket and owner. It omits references outside this pass's share
// and references recent enough to belong to a running request.
func (l *orphanScanner) groupByOwner(page []local.BlockRef) (buckets []bucket.BucketID,
	all map[bucket.BucketID][]*ownerRefs) {
	all = map[bucket.BucketID][]*ownerRefs{}
	known := map[block.Owner]*ownerRefs{}
	cutoff := l.s.clock.Present().Add(-l.s.gc.WriteMax)
	if l.expedited {
		cutoff = max(cutoff, l.s.clock.Present().Add(-replica.ExpeditedRequestMax))
	}
	for _, r := range page {
		rank, replicas, ok := l.s.blocks.ReplicaIndex(r.Hash)
		if !ok || r.Created > cutoff || (rank+l.passes)%replicas != 0 && !l.expedited {
			continue
		}
		o := known[r.Owner]
		if o == nil {
			b := bucket.BucketID(r.Bucket)
			if all[b] == nil {
				buckets = append(buckets, b)
			}
			o = &ownerRefs{ownerQuery: ownerQuery{Key: []byte(r.Key), Owner: r.Owner}}
			known[r.Owner], all[b] = o, append(all[b], o)
		}
		o.NewestRef = max(o.NewestRef, r.Created)
		o.hashes = append(o.hashes, r.Hash)
	}
	return buckets, all
}

// releaseOrphans asks every replica of a bucket about the given owners, and releases the references of owners
// that all replicas report as orphaned.
func (l *orphanScanner) releaseOrphans(ctx context.Context, b bucket.BucketID, all []*ownerRefs) error {
	view, err := l.s.topology.View(layout.PrefixOf(pkOf(b)))
	if err != nil || len(view.Live) != 1 { // retry in a later pass if a layout migration is in progress
		return err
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
		if err != nil || !orphaned[i] {
			continue
		}
		l.s.env.Sometimes("a look-up found references without an owner", true)
		l.s.env.Count("object_orphans_released_total", float64(len(o.hashes)))
		err = l.s.blocks.DeleteReferences(ctx, o.Owner, o.hashes)
	}
	return err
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
var methodFindOrphans = rpc.NewMethod[findOrphansRequest, findOrphansResponse]("object.look_up", rpc.Meta)

func (s *Store) handleFindOrphans(ctx context.Context, _ rt.NodeID, req *findOrphansRequest) (*findOrphansResponse,
	error) {
	if len(req.Owners) > findOrphansOwnersMax {
		return nil, fmt.Errorf("look-up request has %d owners, at most %d are allowed: %w", len(req.Owners),
			findOrphansOwnersMax, replica.ErrMalformedRow)
	}
	resp := &findOrphansResponse{Orphaned: make([]bool, len(req.Owners))}
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(pkOf(req.Bucket))
		if err = migration.AdmitIfNotMigrating(s.env, tx.Records(), req.Version); err != nil {
			return err // this replica may lack the rows that reference the owners
		}
		for i, o := range req.Owners {
			if resp.Orphaned[i], err = s.rows.isOrphaned(tx, o); err != nil {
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

// nextInterval returns the delay before the next pass. While garbage collection is expedited the scan repeats,
// because the first look-up of an orphan only triggers the GC round that lets a later one release it.
func (l *orphanScanner) nextInterval() time.Duration {
	mean := 2 * l.s.gc.ReadMax
	if l.s.tables.GCExpedited() {
		mean = min(mean, replica.ExpeditedRequestMax)
	}
	return rt.Jitter(l.s.env.Rand("object/references"), mean)
}
