package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
)

// A block may be erasure-coded if all of its live references, the rows that name the objects and uploads owning
// it, are marked as coded. Each replica then needs only the fragment for its position in the replica set. A
// trim destroys the rest of the local copy, so it needs evidence that the other fragments exist and will stay.
// Numbered rules are in ../DESIGN.md.

// TrimJob is the name of the background job that replaces the copies of erasure-coded blocks with fragments.
const TrimJob = "trim"

var trimSpec = job.Declare(job.Spec{
	Name:        TrimJob,
	Unit:        "blocks",
	CanThrottle: true,
	Speed:       64 << 20, // of blocks read
})

const (
	// trimPage is the number of blocks about which the replicas are asked at once, and trimTasks the number that
	// are trimmed concurrently.
	trimPage  = 64
	trimTasks = 4
)

// trimJob walks the trim queue once per trim delay. A trim sends no content: each replica cuts its fragment from its
// own copy.
type trimJob struct {
	s      *Service
	job    *job.Job
	queue  *local.TrimQueue
	reason atomic.Pointer[string] // local.TrimBacklog.Waiting of the running pass

	// Only the worker accesses these fields.
	cursor []byte        // next key of the running pass, empty at its start; nil between passes
	nextAt time.Duration // start or continuation of a pass, or 0 if none is scheduled
	// fruitless counts the due blocks since the pass last made progress or rested.
	fruitless int
}

// TrimBacklog returns this node's backlog of copies to trim. It does not block.
func (s *Service) TrimBacklog() local.TrimBacklog { return s.index.Trims.Backlog() }

// postpone records why a block stays in the queue.
func (j *trimJob) postpone(reason string) { j.reason.Store(&reason) }

// runStep handles one page of the queue, or returns the time until the next pass.
func (j *trimJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	now := j.s.env.Now()
	if j.cursor == nil {
		if j.queue.Len() <= 0 {
			j.nextAt = 0
			j.queue.SetWaiting(nil)
			return job.Idle, nil
		}
		j.nextAt = cmp.Or(j.nextAt, now+j.queue.Delay())
		if now < j.nextAt {
			return j.nextAt - now, nil
		}
		j.cursor, j.nextAt = []byte{}, 0
		j.fruitless = 0
	}
	if now < j.nextAt {
		return j.nextAt - now, nil
	}
	j.nextAt = 0

	due, next, err := j.queue.ListDue(j.cursor, j.s.env.BatchLimit("block: trims per page", trimPage))
	if err != nil {
		return 0, err
	}

	doneBefore := j.job.State().Done
	err = j.trimBlocks(ctx, due) // the pass continues after an error, so that one block cannot hold up the rest
	if err != nil {
		j.postpone("failing: " + err.Error())
	}
	j.cursor = next
	j.fruitless += len(due)
	if j.job.State().Done != doneBefore {
		j.fruitless = 0
	}

	if next == nil {
		j.queue.SetWaiting(j.reason.Swap(nil))
	} else if j.fruitless >= probeEntries {
		// An absent replica holds up all blocks alike, possibly for months.
		j.queue.SetWaiting(j.reason.Load())
		j.fruitless, j.nextAt = 0, j.s.env.Now()+j.queue.Delay()
	}
	return 0, err
}

func (j *trimJob) trimBlocks(ctx context.Context, due []local.Hash) (err error) {
	s := j.s
	var candidates []local.TrimCandidate
	var obsolete []local.Hash
	for _, h := range due {
		c, trimmable, failed := j.examine(ctx, h)
		switch err = cmp.Or(err, failed); {
		case failed != nil:
		case !trimmable:
			obsolete = append(obsolete, h)
		case j.isSetReady(c.Set):
			candidates = append(candidates, c)
		}
	}
	err = cmp.Or(j.queue.DropObsolete(ctx, obsolete), err)
	if len(candidates) == 0 {
		return err
	}

	// The records come first, so that a replica which lacks blocks does not make the others read them in every pass.
	agreed, failed := j.askReplicas(ctx, candidates, false)
	if len(agreed) > 0 {
		agreed, failed = j.askReplicas(ctx, agreed, true)
	}

	// The replicas may trim concurrently. That is safe, because each keeps the fragment that the others count on.
	return cmp.Or(failed, rt.Each(ctx, s.env, TrimJob, trimTasks, len(agreed), func(ctx context.Context, i int) error {
		read, err := s.local.Trim(ctx, agreed[i])
		if errors.Is(err, local.ErrTrimOvertaken) {
			s.env.Sometimes("a trim was overtaken", true)
			j.postpone("waiting for the layout migration or for concurrent writes")
			err = nil
		}
		return cmp.Or(err, j.job.Rest(ctx, job.Work{Bytes: int64(read)}))
	}), err)
}

// examine reports whether a queued block is still a copy whose live references are all coded. If a fragment is
// recorded, it first checks the file, which is still the copy if a trim was interrupted.
func (j *trimJob) examine(ctx context.Context, h local.Hash) (c local.TrimCandidate, trimmable bool, err error) {
	s := j.s
	held, present, err := s.index.Holding(h)
	if err == nil && present && !held.IsCopy() {
		err = s.local.Reconcile(ctx, h)
	}
	if err != nil {
		return c, false, err
	}
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return c, false, err
	}
	c.Hash = h
	if len(view.Live) == 1 {
		c.Set = view.Live[0]
	}
	c.Digest, err = j.queue.Digest(h)
	return c, c.Digest != nil && s.index.Placement.CodeEnabled(), err
}

// isSetReady reports whether all n replicas of a set can be asked. set is the zero value during a migration.
func (j *trimJob) isSetReady(set layout.QuorumSet) bool {
	s := j.s
	if !set.Code.Enabled() || !slices.Contains(set.Nodes, s.env.Self()) {
		j.postpone("waiting for the layout migration")
		return false
	}
	for _, holder := range set.Code.Holders {
		id := holder.Node
		canAsk := slices.Contains(set.Nodes, id) && (id == s.env.Self() || s.endpoint.Connected(id))
		if !canAsk {
			j.postpone("waiting for " + s.topology.Describe(id))
			return false
		}
	}
	return true
}

// askReplicas returns the candidates for which every replica holds its fragment or a copy. If verify is set,
// that file must be intact, and the replica must have the same live references as this node. A replica that held the
// block only for another owner could remove it at any time.
func (j *trimJob) askReplicas(ctx context.Context, candidates []local.TrimCandidate,
	verify bool) ([]local.TrimCandidate, error) {
	s := j.s

	// The candidates belong to different replica sets. Each node gets one request for all of those that it
	// shares.
	var batches []transfer.ReplicaBatch
	var hashes []local.Hash
	for i, c := range candidates {
		hashes = append(hashes, c.Hash)
		for _, id := range c.Set.Nodes {
			if id != s.env.Self() {
				batches = addToBatch(batches, id, i)
			}
		}
	}

	answers, err := s.fetcher.QueryPresence(ctx, hashes, batches, verify)
	if err != nil {
		return nil, err
	}

	// A replica that did not respond has an empty answer, and so refuses.
	refusals := make([]int, len(candidates))
	for i, b := range batches {
		for n, at := range b.Indexes {
			c := candidates[at]
			held, present := answers[i].Holding(n)
			holdsItsShare := present && held.Covers(local.HoldingInSet(c.Set, b.Node))

			// The digest is a hash of the owners of the live references. A replica omits it if its file is
			// damaged, so one comparison checks both.
			failsVerification := verify && !bytes.Equal(answers[i].Digest(n), c.Digest)
			if !holdsItsShare || failsVerification {
				refusals[at]++
				s.env.Sometimes("a replica held up a trim", true)
				j.postpone("waiting for " + s.topology.Describe(b.Node) + " to catch up")
			}
		}
	}

	// A majority is not enough: the copies may be the only redundancy until all fragments exist (rule E5).
	var agreed []local.TrimCandidate
	for i, c := range candidates {
		if refusals[i] == 0 {
			agreed = append(agreed, c)
		}
	}
	return agreed, nil
}
