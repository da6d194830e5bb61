package reclaim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// RefReleaseJob is the name of the background job that releases the block references of freed owners.
const RefReleaseJob = "ref-release"

var refReleaseSpec = job.Declare(job.Spec{
	Name:        RefReleaseJob,
	Unit:        "block lists released",
	CanThrottle: true,
	Speed:       ReleaseSpeed,
})

const (
	// ReleaseRefBytes is the size of one reference in a release request.
	ReleaseRefBytes = model.HashLen + model.OwnerLen
	// ReleaseSpeed is the default speed limit, in bytes per second and replica: about 2,700 references.
	ReleaseSpeed = 128 << 10
	// releaseBatchesMax is the number of requests in flight to one replica, of 12 KiB each.
	releaseBatchesMax = 4
	// ReleasePageRefs is the number of references at which a page of the queue ends.
	ReleasePageRefs = 16 * block.ReleaseBatchMax
)

var (
	// keyRelease is the key prefix of the release queue. It is followed by:
	//
	//	owner, 16 bytes | number of the entry among those of its owner, 4 bytes
	keyRelease  = []byte(keyspace.ReleaseQueue)
	kindRelease = codec.Register(0x36, 1, "release queue entry")
)

// releaseEntry lists up to block.ReleaseBatchMax blocks of an owner that no row will ever reference again.
type releaseEntry struct {
	Hashes []byte `cbor:"1,keyasint"`
}

// decodeReleaseEntry returns the references of a queue entry, and whether it is the first entry of its owner.
func decodeReleaseEntry(key, value []byte) (refs []block.RefID, first bool, err error) {
	e, err := codec.Load[releaseEntry](value, kindRelease)
	if err != nil {
		return nil, false, err
	}
	id := key[len(keyRelease):]
	if len(id) != model.OwnerLen+4 || len(e.Hashes)%model.HashLen != 0 {
		return nil, false, fmt.Errorf("malformed release queue entry with %d bytes of hashes", len(e.Hashes))
	}
	for h := range slices.Chunk(e.Hashes, model.HashLen) {
		refs = append(refs, block.RefID{Hash: block.Hash(h), Owner: block.Owner(id)})
	}
	// consecutive identical blocks share one reference
	return slices.Compact(refs), binary.BigEndian.Uint32(id[model.OwnerLen:]) == 0, nil
}

// ReleaseQueue is the durable queue of the block references that this node must release.
type ReleaseQueue struct {
	config Config
	job    *job.Job
	next   []byte // key at which the current pass continues; nil between passes
	err    error  // latest failure of the current pass

	lastPageFailed bool
}

// Start starts the job that works through the queue.
func (q *ReleaseQueue) Start(group *rt.Group) { q.job.Start(group, q.ReleaseNextPage) }

// add queues the references of an owner, in the transaction that drops its block list. Every replica of the
// bucket frees the owner, but only one of them, chosen by the bucket's hash prefix, releases the references.
func (q *ReleaseQueue) add(tx *replica.Tx, owner block.Owner, hashes []byte) error {
	p := layout.PrefixOf(tx.PK())
	view, err := q.config.Topology.View(p)
	if err != nil {
		return err
	}
	if view.Live[0].Nodes[int(p)%len(view.Live[0].Nodes)] != q.config.Env.Self() {
		return nil // another replica releases them
	}

	number, entryRefs := uint32(0), q.config.Env.BatchLimit("release: references per entry", block.ReleaseBatchMax)
	for chunk := range slices.Chunk(hashes, entryRefs*model.HashLen) {
		value, err := codec.Seal(kindRelease, 1, releaseEntry{chunk})
		if err != nil {
			return err
		}
		tx.Records().Put(binary.BigEndian.AppendUint32(slices.Concat(keyRelease, owner[:]), number), value)
		number++
	}
	tx.AfterCommit(q.job.Wake)
	return nil
}

// countEntries returns the length of the queue, which it reads in short transactions.
func (q *ReleaseQueue) countEntries() (n int64, err error) {
	for next := keyRelease; next != nil && err == nil; {
		from := next
		next = nil
		err = kv.Ascend(q.config.Tables.Store.KV(), from, kv.PrefixEnd(keyRelease), func(k, _ []byte) bool {
			n++
			if n%model.ScanPageRows == 0 {
				next = append(bytes.Clone(k), 0)
			}
			return next == nil
		})
	}
	return n, err
}

// releasePage is a run of queue entries that are released and removed together.
type releasePage struct {
	keys   [][]byte
	refs   []block.RefID
	owners int
	next   []byte // nil at the end of the queue
}

func (q *ReleaseQueue) readPage() (page releasePage, err error) {
	pageRefs := q.config.Env.BatchLimit("release: references per page", ReleasePageRefs)
	if q.config.Blocks.Pacer().Congested { // a whole page would take minutes, and be repeated after any failure
		pageRefs = min(pageRefs, block.ReleaseBatchMax)
	}
	err = kv.Ascend(q.config.Tables.Store.KV(), q.next, kv.PrefixEnd(keyRelease), func(k, value []byte) bool {
		if len(page.refs) >= pageRefs {
			page.next = bytes.Clone(k)
			return false
		}
		refs, first, err := decodeReleaseEntry(k, value)
		if err != nil {
			q.config.Env.Warn("a release queue entry is corrupt; the references job will free its blocks", "err",
				err)
		}
		if first {
			page.owners++
		}
		page.keys, page.refs = append(page.keys, bytes.Clone(k)), append(page.refs, refs...)
		return true
	})
	return page, err
}

// ReleaseNextPage releases the references of one page of the queue, and then removes its entries. A page that fails
// stays in the queue for the next pass, and its error is returned only at the end of this one, so that the
// job does not back off before each of the other pages. If consecutive pages fail, the job does back off: an outage
// then costs one page every few minutes, however long the queue is.
func (q *ReleaseQueue) ReleaseNextPage(ctx context.Context) (rest time.Duration, err error) {
	if q.next == nil {
		total, err := q.countEntries()
		if err != nil {
			return 0, err
		} else if total == 0 {
			return job.Idle, nil
		}
		q.job.BeginPass(total)
		q.next = keyRelease
	}

	page, err := q.readPage()
	if err == nil {
		err = q.releaseAndRemove(ctx, page)
	}
	q.next, q.err = page.next, cmp.Or(err, q.err)
	failedBefore := q.lastPageFailed
	q.lastPageFailed = err != nil
	if q.next != nil && failedBefore {
		return 0, err
	}
	if q.next != nil {
		return 0, nil
	}
	err, q.err = q.err, nil
	return 0, err
}

func (q *ReleaseQueue) releaseAndRemove(ctx context.Context, page releasePage) error {
	if err := releaseReferences(ctx, q.config.Env, q.config.Blocks, q.job, page.refs); err != nil {
		return err
	}

	err := q.config.Tables.Store.KV().Update(ctx, func(w kv.Writer) error {
		for _, k := range page.keys {
			w.Delete(k)
		}
		return nil
	})
	if err == nil {
		q.config.Env.Count("object_reclaimed_total", float64(page.owners))
		q.config.Env.Sometimes("a replaced version was reclaimed", true)
		q.job.AddDone(int64(len(page.keys)))
	}
	return err
}

// releaseReferences deletes block references in concurrent batches, within the speed limit of a job.
func releaseReferences(ctx context.Context, env rt.Env, blocks *block.Store, j *job.Job, refs []block.RefID) error {
	batches := slices.Collect(slices.Chunk(refs, block.ReleaseBatchMax))
	concurrency := releaseBatchesMax
	if blocks.Pacer().Congested {
		concurrency = 1
	}
	return rt.Each(ctx, env, "release blocks", concurrency, len(batches),
		func(ctx context.Context, i int) error {
			if err := j.Rest(ctx, job.Work{Bytes: int64(len(batches[i]) * ReleaseRefBytes)}); err != nil {
				return err
			}
			began := env.Now()
			if err := blocks.DeleteReferences(ctx, batches[i]); err != nil {
				return err
			}
			return j.Rest(ctx, job.Work{Took: env.Now() - began, Yield: job.YieldToClients, Charge: job.ChargeNothing})
		})
}
