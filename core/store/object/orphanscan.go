package object

import (
	"cmp"
	"context"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// RefGCJob is the name of the background job that finds and releases orphaned block references.
const RefGCJob = "ref-gc"

const (
	// orphanScanSpeed is the default speed limit, in bytes of requests per second and replica.
	orphanScanSpeed = 256 << 10
	// orphanPageRefs is the number of references in a page of the scan. It is large so that a page fills the
	// requests of several buckets.
	orphanPageRefs = 16 << 10
	// orphanLookupsMax and orphanLookupBytesMax bound the requests in flight.
	orphanLookupsMax     = 64
	orphanLookupBytesMax = 128 << 10
	// ownerQueryBytes is the size of an encoded ownerQuery without its key.
	ownerQueryBytes = 32
	// orphanStartDelay gives a node time to connect to its peers before it resumes a pass.
	orphanStartDelay = time.Minute
)

var (
	keyOrphanCursor  = []byte(keyspace.OrphanScan)
	kindOrphanCursor = codec.Register(0x37, 1, "orphan scan cursor")
)

// orphanCursor is the persistent state of the orphan scan.
type orphanCursor struct {
	// Passes is the number of finished passes, which selects the share of the next.
	Passes int `cbor:"1,keyasint,omitempty"`
	// Next is the position at which the current pass continues, or nil between passes.
	Next []byte `cbor:"2,keyasint,omitempty"`
	// Ended is when the last pass ended, or else when the node first started, in ms since the Unix epoch.
	Ended int64 `cbor:"3,keyasint"`
}

// orphanScanner finds block references whose owners no longer exist. Interrupted uploads leave such
// references, and so does the loss of a node with its release queue.
type orphanScanner struct {
	s               *Store
	job             *job.Job
	pageRefs        int
	started, loaded bool
	cursor          orphanCursor
	// expedited is set if garbage collection was expedited at any time during the current pass.
	expedited bool
}

func newOrphanScanner(s *Store, jobs *job.Registry) *orphanScanner {
	l := &orphanScanner{s: s, job: jobs.NewJob(RefGCJob, "block references checked"), pageRefs: orphanPageRefs}
	l.job.SetSpeedLimit(orphanScanSpeed)
	return l
}

// runPassIfDue is the job's step. Only the first pass after a start is scheduled by the wall clock.
func (l *orphanScanner) runPassIfDue(ctx context.Context) (rest time.Duration, err error) {
	if !l.started {
		l.started = true
		return min(orphanStartDelay, l.s.gc.ReadMax), nil
	}
	if !l.loaded {
		if err := l.loadCursor(ctx); err != nil {
			return 0, err
		}
		l.loaded = true
		interval := l.nextInterval()
		rest = min(interval, job.UntilDue(l.cursor.Ended, l.s.env.Wall().UnixMilli(), interval))
		if rest > 0 && l.cursor.Next == nil && !l.s.tables.GCExpedited() {
			return rest, nil
		}
	}
	err = l.runPass(ctx)
	return l.nextInterval(), err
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

// loadCursor reads the cursor, or creates it if it is missing or corrupt.
func (l *orphanScanner) loadCursor(ctx context.Context) error {
	found := false
	err := l.s.tables.KV().View(func(r kv.Reader) (err error) {
		if raw := r.Get(keyOrphanCursor); raw != nil {
			l.cursor, err = codec.Load[orphanCursor](raw, kindOrphanCursor)
			found = err == nil
		}
		return err
	})
	if found {
		return err
	}
	if err != nil {
		l.s.env.Warn("cannot read the position of the references job, which starts over", "err", err)
	}
	l.cursor = orphanCursor{Ended: l.s.env.Wall().UnixMilli()}
	return l.saveCursor(ctx)
}

func (l *orphanScanner) saveCursor(ctx context.Context) error {
	raw, err := codec.Seal(kindOrphanCursor, 1, l.cursor)
	if err != nil {
		return err
	}
	return l.s.tables.KV().Update(ctx, func(w kv.Writer) error { w.Put(keyOrphanCursor, raw); return nil })
}

// runPass checks this node's share of its block references. The share rotates among a block's replicas, so
// each node checks all of its references within as many passes as there are replicas. An expedited pass checks all
// of them. References whose look-up fails wait for a later pass, and the job reports the first such error.
func (l *orphanScanner) runPass(ctx context.Context) (failed error) {
	l.expedited = false
	l.job.BeginPass(0)
	for {
		page, next, err := l.readPage()
		l.expedited = l.expedited || l.s.tables.GCExpedited()
		failed = cmp.Or(failed, err, l.releaseOrphans(ctx, l.groupByOwner(page)))
		l.job.AddDone(int64(len(page)))

		if l.cursor.Next = next; next == nil {
			l.cursor = orphanCursor{Passes: l.cursor.Passes + 1, Ended: l.s.env.Wall().UnixMilli()}
		}
		// This fails during a shutdown, so that the interrupted page is repeated.
		if err := l.saveCursor(ctx); err != nil || next == nil {
			return cmp.Or(err, failed)
		}
		if err := l.job.WaitWhilePaused(ctx); err != nil {
			return err
		}
	}
}

// readPage reads the references that follow the cursor, in short transactions. next is nil at the end of the
// pass, and after an error.
func (l *orphanScanner) readPage() (page []local.BlockRef, next []byte, err error) {
	for next = l.cursor.Next; ; {
		var refs []local.BlockRef
		if refs, next, err = l.s.blocks.Local.Index.ListReferences(next, min(scanPageRows, l.pageRefs)); err != nil {
			return page, nil, err
		}
		if page = append(page, refs...); next == nil || len(page) >= l.pageRefs {
			return page, next, nil
		}
	}
}

// ownerRefs is an owner and its references on this node, within one page of the scan. NewestRef covers exactly
// these references.
type ownerRefs struct {
	ownerQuery
	refs []block.RefID
}

// ownerBatch holds the owners of one look-up request.
type ownerBatch struct {
	bucket bucket.BucketID
	owners []*ownerRefs
	bytes  int64
}

// groupByOwner groups a page of references into requests. It omits references outside this pass's share and
// references recent enough to belong to a running request.
func (l *orphanScanner) groupByOwner(page []local.BlockRef) (batches []*ownerBatch) {
	open, known := map[bucket.BucketID]*ownerBatch{}, map[block.Owner]*ownerRefs{}
	cutoff := l.s.clock.Present().Add(-l.s.gc.WriteMax)
	if l.expedited {
		cutoff = max(cutoff, l.s.clock.Present().Add(-replica.ExpeditedRequestMax))
	}
	for _, r := range page {
		rank, replicas, ok := l.s.blocks.ReplicaIndex(r.Hash)
		if !ok || r.Created > cutoff || (rank+l.cursor.Passes)%replicas != 0 && !l.expedited {
			continue
		}
		o := known[r.Owner]
		if o == nil {
			b := open[r.Bucket]
			if b == nil || len(b.owners) == findOrphansOwnersMax {
				b = &ownerBatch{bucket: r.Bucket}
				open[r.Bucket], batches = b, append(batches, b)
			}
			o = &ownerRefs{ownerQuery: ownerQuery{Key: []byte(r.Key), Owner: r.Owner}}
			known[r.Owner], b.owners = o, append(b.owners, o)
			b.bytes += int64(ownerQueryBytes + len(r.Key))
		}
		o.NewestRef = max(o.NewestRef, r.Created)
		o.refs = append(o.refs, block.RefID{Hash: r.Hash, Owner: r.Owner})
	}
	return batches
}

// releaseOrphans looks up batches of owners concurrently, and releases the references of the orphaned ones.
func (l *orphanScanner) releaseOrphans(ctx context.Context, batches []*ownerBatch) error {
	window, found := rt.NewSemaphore(l.s.env, orphanLookupBytesMax), make([][]block.RefID, len(batches))
	failed := rt.Each(ctx, l.s.env, "find orphans", orphanLookupsMax, len(batches),
		func(ctx context.Context, i int) (err error) {
			b := batches[i]
			if err := l.job.Throttle(ctx, b.bytes); err != nil {
				return err
			}
			if err := window.Acquire(ctx, b.bytes); err != nil {
				return err
			}
			defer window.Release(b.bytes)
			began := l.s.env.Now()
			if found[i], err = l.findOrphans(ctx, b.bucket, b.owners); err != nil {
				return err
			}
			return l.job.Yield(ctx, l.s.env.Now()-began)
		})

	orphans := slices.Concat(found...)
	err := l.s.releaseReferences(ctx, l.job, orphans)
	if err == nil && len(orphans) > 0 {
		l.s.env.Sometimes("a look-up found references without an owner", true)
		l.s.env.Count("object_orphans_released_total", float64(len(orphans)))
	}
	return cmp.Or(failed, err)
}
