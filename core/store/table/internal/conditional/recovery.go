package conditional

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// JobName is the name of the RecoveryJob.
const JobName = "conditional-writes"

var jobSpec = job.Declare(job.Spec{
	Name: JobName,
	Unit: "conditional writes recovered",
})

// PendingLimit returns the number of pending writes that one scan or request handles.
func PendingLimit(env rt.Env) int { return env.BatchLimit("conditional writes: rows per scan", 1024) }

const (
	// recoveryInterval is the mean time between scans for pending writes.
	recoveryInterval = 5 * time.Second
	// recoveryConcurrency limits how many rows are resolved in parallel.
	recoveryConcurrency = 16
)

// recoveryBackoff is the mean delay before a preempted read or recovery tries again. It grows well beyond
// conflictBackoff: any number of readers can find the same pending write, and their ballots preempt each other
// until one of them is left alone for two round trips.
var recoveryBackoff = rt.Backoff{Min: 20 * time.Millisecond, Max: 2 * time.Second}

// Resolve completes or rules out the pending writes of the given rows, and calls done after each row. The outcomes are
// then in the rows of a write quorum, which has promised a ballot above those of the writes.
//
// Errors: *quorum.Error; context errors.
// Source: DESIGN.md, "Reads and recovery".
func (c *Coordinator) Resolve(ctx context.Context, rows []replica.RowQuery, done func()) error {
	return c.resolveRows(ctx, rows, false, done)
}

// ResolveAndClose is like Resolve, but also rules out the earlier proposals on replicas that it has not heard from, and
// those still in flight. It takes one more round trip.
// Source: DESIGN.md, "Validity".
func (c *Coordinator) ResolveAndClose(ctx context.Context, rows []replica.RowQuery, done func()) error {
	return c.resolveRows(ctx, rows, true, done)
}

func (c *Coordinator) resolveRows(ctx context.Context, rows []replica.RowQuery, closes bool, done func()) error {
	env := c.config.Env
	return rt.Each(ctx, env, "finish conditional write", recoveryConcurrency, len(rows),
		func(ctx context.Context, i int) error {
			ctx, cancel := env.WithTimeout(ctx, replica.WriteTimeout)
			defer cancel()

			client := c.newClient(rows[i], "row with a pending conditional write")
			client.closesAtQuorum = closes
			client.countsUnsynced = true
			return client.retryPreempted(ctx, func() error {
				read, err := client.resolvePending(ctx)
				if err == nil {
					read.Close()
					done()
				}
				return err
			})
		})
}

// resolvePending runs one Paxos round that completes or rules out any pending write of the row, and returns the
// resulting state.
//
// Errors: errPreempted if the caller should try again; *quorum.Error; context errors.
func (c *client) resolvePending(ctx context.Context) (Read, error) {
	view, err := c.currentView()
	if err != nil {
		return nil, err
	}
	b, err := c.nextBallot(ctx)
	if err != nil {
		return nil, err
	}

	read, _, err := c.runPrepare(ctx, view, b, nil)
	if err != nil {
		if c.layoutChanged(view) {
			err = errPreempted
		}
		return nil, err
	}

	if c.closesAtQuorum {
		if err := c.closeBallotAtQuorum(ctx, view, b, read); err != nil {
			read.Abandon()
			return nil, err
		}
		return read, nil
	}

	// This round's own promises would otherwise stay pending, and block fast proposals.
	c.closeBallot(view, b, read).FinishInBackground(0)
	return read, nil
}

// retryPreempted repeats attempt, with exponential backoff, for as long as a competing ballot preempts it.
func (c *client) retryPreempted(ctx context.Context, attempt func() error) error {
	for delay := recoveryBackoff.Min; ; delay = recoveryBackoff.Next(delay) {
		began := c.Env.Now()
		if err := attempt(); !errors.Is(err, errPreempted) {
			return err
		}

		delay = min(max(delay, c.Env.Now()-began), recoveryBackoff.Max) // the competitor needs about as long
		if err := c.Env.Sleep(ctx, rt.Jitter(c.Env.Rand("table/conditional"), delay)); err != nil {
			return quorum.CoordinatorError("read", c.subject, err, false)
		}
	}
}

// RecoveryJob resolves the writes that are pending on this node's replica and whose coordinators have given up. It
// takes a write as abandoned if two consecutive scans find the same promised ballot.
type RecoveryJob struct {
	coordinator *Coordinator
	store       kv.Store
	job         *job.Job
	seen        map[string]replica.Ballot // promised ballot of each pending row in the previous scan
	// resume is the local key at which a scan starts and wraps around, or nil. It moves past a full batch that could
	// not be resolved, so that the writes of an unavailable partition do not keep the job from all others.
	resume []byte
}

// NewRecoveryJob registers a RecoveryJob for the acceptors in store.
func NewRecoveryJob(c *Coordinator, store kv.Store, jobs *job.Registry) *RecoveryJob {
	return &RecoveryJob{coordinator: c, store: store, job: jobs.NewJob(jobSpec)}
}

// Start runs the job in group.
func (j *RecoveryJob) Start(group *rt.Group) {
	env := j.coordinator.config.Env
	interval := func() time.Duration { return rt.JitterOnTick(env, "table/conditional", recoveryInterval) }
	j.job.StartEvery(group, interval, j.resolveAbandonedWrites)
}

func (j *RecoveryJob) resolveAbandonedWrites(ctx context.Context) error {
	config := &j.coordinator.config
	pending := map[string]replica.Ballot{}
	var abandoned []replica.RowQuery
	isFull := func() bool { return len(pending) >= PendingLimit(config.Env) }
	visit := func(row replica.RowQuery, a replica.Acceptor) bool {
		key := fmt.Sprintf("%d/%x/%x", row.Table, row.PK, row.Sort)
		if j.seen[key] == a.Promised {
			abandoned = append(abandoned, row)
		}
		pending[key] = a.Promised
		return !isFull()
	}
	scanErr := j.store.View(func(r kv.Reader) error {
		all := rowkey.RangeOfPrefixes(0, 0xffff)
		if j.resume == nil {
			return config.Registry.EachPending(r, all, visit)
		}
		err := config.Registry.EachPending(r, rowkey.Range{Lo: j.resume, Hi: all.Hi}, visit)
		if isFull() {
			return err
		}
		return cmp.Or(err, config.Registry.EachPending(r, rowkey.Range{Lo: all.Lo, Hi: j.resume}, visit))
	})
	j.seen = pending
	if len(abandoned) == 0 {
		return scanErr
	}

	config.Env.Sometimes("a conditional write was left open", true)
	j.job.BeginPass(int64(len(abandoned)))
	err := j.coordinator.Resolve(ctx, abandoned, func() { j.job.AddDone(1) })
	if err != nil && isFull() {
		last := abandoned[len(abandoned)-1]
		j.resume = append(replica.NewReader(nil, last.PK).KeyOf(last.Table, last.Sort), 0)
	}
	return cmp.Or(scanErr, err)
}
