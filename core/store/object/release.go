package object

import (
	"context"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
)

// ReclaimJob is the name of the background job that releases the block references of freed owners.
const ReclaimJob = "reclaim"

// releaseQueueBytesMax limits the total size of the queued block hashes. Any excess is left to the orphan
// scan.
const releaseQueueBytesMax = 16 << 20

// freedOwner is an owner that no row will ever list again, with the hashes of its blocks.
type freedOwner struct {
	owner  block.Owner
	hashes []byte
}

// releaseQueue holds the freed owners whose block references this node must release. The queue is not
// persistent; the orphan scan finds any references that a restart leaves behind.
type releaseQueue struct {
	s     *Store
	job   *job.Job
	lock  rt.Locker
	queue []freedOwner
	bytes int
}

func newReleaseQueue(s *Store, jobs *job.Registry) *releaseQueue {
	return &releaseQueue{s: s, lock: s.env.NewLock(), job: jobs.NewJob(ReclaimJob, "block owners released")}
}

// add queues a freed owner. Every replica of the bucket frees the owner, but only one of them, chosen by the
// bucket's hash prefix, releases the references.
func (q *releaseQueue) add(b bucket.BucketID, owner block.Owner, hashes []byte) {
	p := layout.PrefixOf(pkOf(b))
	view, err := q.s.topology.View(p)
	if err != nil || view.Live[0].Nodes[int(p)%len(view.Live[0].Nodes)] != q.s.env.Self() {
		return
	}
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.bytes+len(hashes) > releaseQueueBytesMax {
		return
	}
	q.queue, q.bytes = append(q.queue, freedOwner{owner, hashes}), q.bytes+len(hashes)
	q.job.AddToTotal(1)
	q.job.Wake()
}

// pop removes and returns the oldest queued owner; ok is false if the queue is empty.
func (q *releaseQueue) pop() (o freedOwner, ok bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if len(q.queue) == 0 {
		return o, false
	}
	o = q.queue[0]
	q.queue, q.bytes = q.queue[1:], q.bytes-len(o.hashes)
	return o, true
}

// releaseNext releases the block references of the next queued owner.
func (q *releaseQueue) releaseNext(ctx context.Context) (rest time.Duration, err error) {
	o, ok := q.pop()
	if !ok {
		return job.Idle, nil
	}
	if err = q.s.releaseOwner(ctx, o); err == nil {
		q.s.env.Count("object_reclaimed_total", 1)
		q.s.env.Sometimes("a replaced version was reclaimed", true)
	}
	q.job.AddDone(1)
	return 0, err
}

func (s *Store) releaseOwner(ctx context.Context, o freedOwner) error {
	var hashes []block.Hash
	for h := range slices.Chunk(o.hashes, hashLen) {
		hashes = append(hashes, block.Hash(h))
	}
	hashes = slices.Compact(hashes) // consecutive identical blocks share one reference
	return s.blocks.DeleteReferences(ctx, o.owner, hashes)
}

// failedUploadsMax is the number of failed uploads whose references a node releases concurrently.
const failedUploadsMax = 1024

// releaseFailedUpload releases the references of an upload that never sent a commit, in the background. It
// bypasses the release queue, which can be hours long after a mass deletion. The orphan scan finds the references
// that it cannot release.
func (s *Store) releaseFailedUpload(owners []freedOwner) {
	if len(owners) == 0 || !s.failedUploads.TryAcquire(1) {
		return
	}
	s.group.Go("release failed upload", func(ctx context.Context) error {
		defer s.failedUploads.Release(1)
		for _, o := range owners {
			if err := s.releaseOwner(ctx, o); err != nil {
				s.env.Debug("cannot release the blocks of a failed upload", "err", err)
				return nil
			}
		}
		s.env.Sometimes("a failed upload was released", true)
		return nil
	})
}
