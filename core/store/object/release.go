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

// ReclaimJob is the name of the job that deletes the references to blocks whose owners are gone.
const ReclaimJob = "reclaim"

// freedMax bounds the hashes that wait, in bytes. What exceeds it is left to the look-ups.
const freedMax = 16 << 20

// freedOwner is an owner whose content is gone here, with the hashes of its blocks.
type freedOwner struct {
	owner  block.Owner
	hashes []byte
}

// releases are the owners whose references this node deletes next. They are in memory only: the look-ups find
// what a restart forgets.
type releases struct {
	s     *Store
	job   *job.Job
	lock  rt.Locker
	queue []freedOwner
	bytes int
}

func newReleases(s *Store, jobs *job.Registry) *releases {
	return &releases{s: s, lock: s.env.NewLock(), job: jobs.New(ReclaimJob, "owners whose blocks went")}
}

// add queues an owner whose content went here. All replicas of the bucket drop it; the first one, in an order
// that differs from bucket to bucket, deletes the references.
func (q *releases) add(b bucket.BucketID, owner block.Owner, hashes []byte) {
	p := layout.PrefixOf(pkOf(b))
	view, err := q.s.topology.View(p)
	if err != nil || view.Live[0].Nodes[int(p)%len(view.Live[0].Nodes)] != q.s.env.Self() {
		return
	}
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.bytes+len(hashes) > freedMax {
		return
	}
	q.queue, q.bytes = append(q.queue, freedOwner{owner, hashes}), q.bytes+len(hashes)
	q.job.Expect(1)
	q.job.Wake()
}

// next takes an owner from the queue.
func (q *releases) next() (o freedOwner, ok bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if len(q.queue) == 0 {
		return o, false
	}
	o = q.queue[0]
	q.queue, q.bytes = q.queue[1:], q.bytes-len(o.hashes)
	return o, true
}

// step deletes the references of one owner.
func (q *releases) step(ctx context.Context) (rest time.Duration, err error) {
	o, ok := q.next()
	if !ok {
		return job.Idle, nil
	}
	var hashes []block.Hash
	for h := range slices.Chunk(o.hashes, hashLen) {
		hashes = append(hashes, block.Hash(h))
	}
	hashes = slices.Compact(hashes) // a run of equal blocks has one reference
	if err = q.s.blocks.Release(ctx, o.owner, hashes); err == nil {
		q.s.env.Count("object_reclaimed_total", 1)
		q.s.env.Sometimes("a replaced version was reclaimed", true)
	}
	q.job.Add(1)
	return 0, err
}
