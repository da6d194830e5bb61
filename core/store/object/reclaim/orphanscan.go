package reclaim

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// RefGCJob is the name of the background job that releases orphaned block references, and restores lost ones.
const RefGCJob = "ref-gc"

var refGCSpec = job.Declare(job.Spec{
	Name:        RefGCJob,
	Unit:        "block references checked",
	CanThrottle: true,
	Speed:       256 << 10, // of requests to each replica
})

const (
	// orphanPageRefs is the number of references in a page of the scan. It is large so that a page fills the
	// requests of several buckets.
	orphanPageRefs = 16 << 10
	// While a metadata disk is congested, each owner may cost it a seek. The scan then takes pages of
	// congestedPageRefs, and rests for most of the time.
	congestedPageRefs = 1024
	// orphanLookupsMax and orphanLookupBytesMax bound the requests in flight.
	orphanLookupsMax     = 64
	orphanLookupBytesMax = 128 << 10
	// ownerQueryBytes is the size of an encoded ownerQuery without its key.
	ownerQueryBytes = 32
	// OrphanStartDelay gives a node time to connect to its peers before it resumes a pass.
	OrphanStartDelay = time.Minute
)

var orphanRecord = record.Declare[orphanCursor](keyspace.OrphanScan, codec.Register(0x37, 1, "orphan scan cursor"), nil)

// orphanCursor is the persistent state of the orphan scan.
type orphanCursor struct {
	// Passes is the number of finished passes, which selects the share of the next.
	Passes int `cbor:"1,keyasint,omitempty"`
	// Next is the position at which the current pass continues, or nil between passes.
	Next []byte `cbor:"2,keyasint,omitempty"`
	// Ended is when the last pass ended, or else when the node first started, in ms since the Unix epoch.
	Ended int64 `cbor:"3,keyasint"`
}

// OrphanScanner finds block references whose owners no longer exist. Interrupted uploads leave such
// references, and so does the loss of a node with its release queue.
type OrphanScanner struct {
	config          Config
	gc              table.GCConfig
	job             *job.Job
	restorer        *referenceRestorer
	pageRefs        int
	started, loaded bool
	cursor          orphanCursor
	// expedited is set if garbage collection was expedited at any time during the current pass.
	expedited bool
}

func newOrphanScanner(c Config) *OrphanScanner {
	s := &OrphanScanner{
		config:   c,
		gc:       c.Tables.GC(),
		job:      c.Jobs.NewJob(refGCSpec),
		restorer: &referenceRestorer{config: c},
		pageRefs: cmp.Or(c.PageRefs, c.Env.BatchLimit("orphan scan: references per page", orphanPageRefs)),
	}
	s.gc.ReadMax = cmp.Or(s.gc.ReadMax, table.RequestMax)
	return s
}

// Start starts the scan, unless garbage collection is disabled.
func (s *OrphanScanner) Start(group *rt.Group) {
	if s.gc.WriteMax > 0 {
		s.job.Start(group, s.runPassIfDue)
	}
}

// Passes returns the number of passes that this node has ever finished. It must not be called concurrently with the
// scan, and is meant for tests.
func (s *OrphanScanner) Passes() int { return s.cursor.Passes }

// runPassIfDue is the job's step. Only the first pass after a start is scheduled by the wall clock.
func (s *OrphanScanner) runPassIfDue(ctx context.Context) (rest time.Duration, err error) {
	if s.restorer.isPending() {
		return 0, s.restorer.continuePass(ctx, s.job)
	}
	if !s.started {
		s.started = true
		return min(OrphanStartDelay, s.gc.ReadMax), nil
	}

	if !s.loaded {
		if err := s.loadCursor(ctx); err != nil {
			return 0, err
		}
		s.loaded = true
		interval := s.nextInterval()
		rest = min(interval, job.UntilDue(s.cursor.Ended, s.config.Env.Wall().UnixMilli(), interval))
		if rest > 0 && s.cursor.Next == nil && !s.config.Tables.Store.GCExpedited() {
			return rest, nil
		}
	}

	err = s.runPass(ctx)
	return s.nextInterval(), err
}

// nextInterval returns the delay before the next pass. While garbage collection is expedited the scan repeats,
// because the first look-up of an orphan only triggers the GC round that lets a later one release it.
func (s *OrphanScanner) nextInterval() time.Duration {
	mean := 2 * s.gc.ReadMax
	if s.config.Tables.Store.GCExpedited() {
		mean = min(mean, replica.ExpeditedRequestMax)
	}
	return rt.Jitter(s.config.Env.Rand("object/references"), mean)
}

// loadCursor reads the cursor, or creates it if it is missing or corrupt.
func (s *OrphanScanner) loadCursor(ctx context.Context) error {
	cursor, exists, err := orphanRecord.Load(s.config.Tables.Store.KV())
	if exists && err == nil {
		s.cursor = cursor
		return nil
	}
	if err != nil {
		s.config.Env.Warn("cannot read the position of the references job, which starts over", "err", err)
	}
	s.cursor = orphanCursor{Ended: s.config.Env.Wall().UnixMilli()}
	return s.saveCursor(ctx)
}

func (s *OrphanScanner) saveCursor(ctx context.Context) error {
	return orphanRecord.Save(ctx, s.config.Tables.Store.KV(), s.cursor)
}

// runPass checks this node's share of its block references. The share rotates among a block's replicas, so
// each node checks all of its references within as many passes as there are replicas. An expedited pass checks all
// of them. References whose look-up fails wait for a later pass, and the job reports the first such error.
func (s *OrphanScanner) runPass(ctx context.Context) (failed error) {
	s.expedited = false
	s.job.BeginPass(0)
	for {
		began := s.config.Env.Now()
		page, next, err := s.readPage()
		s.expedited = s.expedited || s.config.Tables.Store.GCExpedited()
		failed = cmp.Or(failed, err, s.releaseOrphans(ctx, s.groupByOwner(page)))
		s.job.AddDone(int64(len(page)))
		s.job.SetRemainingWork(countPrefixesFrom(next))

		s.cursor.Next = next
		if next == nil {
			s.cursor = orphanCursor{Passes: s.cursor.Passes + 1, Ended: s.config.Env.Wall().UnixMilli()}
		}
		// This fails during a shutdown, so that the interrupted page is repeated.
		if err := s.saveCursor(ctx); err != nil {
			return err
		}
		if next == nil {
			return failed
		}
		if s.restorer.isPending() { // it has woken the job, and must not wait days for the end of the pass
			return failed
		}
		if err := s.restAfterPage(ctx, s.config.Env.Now()-began); err != nil {
			return err
		}
	}
}

// countPrefixesFrom returns the number of hash prefixes that remain at a position of the scan. References are spread
// evenly over them.
func countPrefixesFrom(position []byte) int64 {
	if position == nil {
		return 0
	}
	return math.MaxUint16 + 1 - int64(rowkey.Prefix(position))
}

// restAfterPage leaves a congested disk to other work, unless an operator is waiting for free space.
func (s *OrphanScanner) restAfterPage(ctx context.Context, worked time.Duration) error {
	if s.config.Blocks.Pacer().Congested && !s.config.Tables.Store.GCExpedited() {
		return s.job.Rest(ctx, job.Work{Took: worked, Yield: job.YieldToAll, Charge: job.ChargeNothing})
	}
	return s.job.WaitWhilePaused(ctx)
}

// readPage reads the references that follow the cursor, in short transactions. next is nil at the end of the
// pass, and after an error.
func (s *OrphanScanner) readPage() (page []local.BlockRef, next []byte, err error) {
	pageRefs := s.pageRefs
	if s.config.Blocks.Pacer().Congested {
		pageRefs = min(pageRefs, congestedPageRefs)
	}
	for next = s.cursor.Next; ; {
		var refs []local.BlockRef
		if refs, next, err = s.config.Blocks.Local.Index.ListReferences(next,
			min(model.ScanPageRows, pageRefs)); err != nil {
			return page, nil, err
		}
		page = append(page, refs...)
		if next == nil || len(page) >= pageRefs {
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
func (s *OrphanScanner) groupByOwner(page []local.BlockRef) (batches []*ownerBatch) {
	open, known := map[bucket.BucketID]*ownerBatch{}, map[block.Owner]*ownerRefs{}
	ownersMax := s.config.Env.BatchLimit("orphan scan: owners per request", findOrphansOwnersMax)
	cutoff := s.config.Clock.Present().Add(-s.gc.WriteMax)
	if s.expedited {
		cutoff = max(cutoff, s.config.Clock.Present().Add(-replica.ExpeditedRequestMax))
	}

	for _, r := range page {
		if r.Key == "" { // the reference replaces a lost one, so nobody can be asked about its owner
			continue
		}
		rank, replicas, ok := s.config.Blocks.ReplicaIndex(r.Hash)
		if !ok || r.Created > cutoff {
			continue
		}
		isInShare := (rank+s.cursor.Passes)%replicas == 0
		if !isInShare && !s.expedited {
			continue
		}
		o := known[r.Owner]
		if o == nil {
			b := open[r.Bucket]
			if b == nil || len(b.owners) == ownersMax {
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
func (s *OrphanScanner) releaseOrphans(ctx context.Context, batches []*ownerBatch) error {
	window, found := rt.NewSemaphore(s.config.Env, orphanLookupBytesMax), make([][]block.RefID, len(batches))
	pacer, concurrency := s.config.Blocks.Pacer(), orphanLookupsMax
	if pacer.Congested {
		concurrency = 1
	}
	failed := rt.Each(ctx, s.config.Env, "find orphans", concurrency, len(batches),
		func(ctx context.Context, i int) (err error) {
			b := batches[i]
			if err := s.job.Rest(ctx, job.Work{Bytes: b.bytes}); err != nil {
				return err
			}
			if err := window.Acquire(ctx, b.bytes); err != nil {
				return err
			}
			defer window.Release(b.bytes)
			began := s.config.Env.Now()
			for from, to := range pacer.Batches(len(b.owners)) {
				refs, err := s.findOrphans(ctx, b.bucket, b.owners[from:to])
				if err != nil {
					return err
				}
				found[i] = append(found[i], refs...)
			}
			took := s.config.Env.Now() - began
			return s.job.Rest(ctx, job.Work{Took: took, Yield: job.YieldToClients, Charge: job.ChargeNothing})
		})

	orphans := slices.Concat(found...)
	err := releaseReferences(ctx, s.config.Env, s.config.Blocks, s.job, orphans)
	if err == nil && len(orphans) > 0 {
		s.config.Env.Sometimes("a look-up found references without an owner", true)
		s.config.Env.Count("object_orphans_released_total", float64(len(orphans)))
	}
	return cmp.Or(failed, err)
}
