package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// queueProperty is a part of the contract of the queues that a node works through in the background.
type queueProperty string

const (
	// isolation means that entries which keep failing block no unrelated ones, and are processed once they can be.
	isolation queueProperty = "no entry blocks unrelated ones"
	// constantCost means that the work of waiting does not grow with the number of failing entries.
	constantCost queueProperty = "waiting costs the same at any length"
	// trueProgress means that the backlog which an operator sees is that of the queue.
	trueProgress queueProperty = "the progress agrees with the queue"
)

// queueAdapter connects one queue to the contract. queueadapters_test.go has one for each queue.
type queueAdapter struct {
	name    string
	options world.Options
	// job is the job that works through the queue, or empty if there is none.
	job string
	// short and long are the lengths at which the costs are compared. A queue may spend more on a longer backlog
	// until that fills a page or a probe, so short is about that size.
	short, long int
	// progressMax is the highest backlog that the queue reports, or 0 if there is no limit.
	progressMax int
	// settle is the time after which the retries have slowed down, and period the length of the measurement.
	settle, period time.Duration
	// patience is the time that the long queue may take to reach any of its entries.
	patience time.Duration
	// fill queues n entries that keep failing.
	fill func(r *queueRig, n int) stuckQueue
}

// stuckQueue is a queue whose entries keep failing.
type stuckQueue struct {
	// length returns the number of entries according to the store or the receiver, and progress the number that the
	// node reports.
	length, progress func() int
	// addUnrelated creates work that can succeed, and returns a function that reports whether it has had its effect.
	addUnrelated func() (isDone func() bool)
	// unblock removes the cause of the failures.
	unblock func()
}

// queueRig is the world in which one queue is tested.
type queueRig struct {
	*client
	// refuses, if not nil, selects the RPCs that fail.
	refuses func(ctx context.Context, to *world.Machine, method string) bool
	// requests counts the messages to receivers outside the cluster.
	requests int
	meter    func(c *client, state string) waitingCost
}

func newQueueRig(t *testing.T, a queueAdapter, mutant string) *queueRig {
	r, o := &queueRig{}, a.options
	o.Sched.Tick = time.Second
	o.Intercept = func(ctx context.Context, _ rt.NodeID, to *world.Machine, method string,
		handle func(context.Context) error) error {
		if r.refuses != nil && r.refuses(ctx, to, method) {
			return errors.New("injected failure")
		}
		return handle(ctx)
	}
	r.meter = newWaitingMeter(&o, a.period)
	_, r.client = withBucket(t, o, mutant)
	return r
}

// await runs the world until a condition holds, and reports whether that has happened within the limit. Unlike in
// pollUntil, the condition may itself run the world.
func (r *queueRig) await(limit time.Duration, condition func() bool) bool {
	for deadline := r.w.Sched.Now() + limit; !condition(); r.w.mustRun(r.t, limit/40) {
		if r.w.Sched.Now() > deadline {
			return false
		}
	}
	return true
}

// whilePaused runs f while a job is paused on all nodes.
func (r *queueRig) whilePaused(job string, f func()) {
	for _, m := range r.w.Machines {
		m.Node.Jobs().Find(job).Pause()
	}
	f()
	for _, m := range r.w.Machines {
		m.Node.Jobs().Find(job).Resume()
	}
}

// queueRun takes one queue through the contract, and collects the violations.
type queueRun struct {
	*queueRig
	queueAdapter
	stuckQueue
	violations map[queueProperty]string
}

// startQueueRun returns a run whose queue has been waiting with n entries.
func startQueueRun(t *testing.T, a queueAdapter, n int, mutant string) *queueRun {
	r := &queueRun{queueRig: newQueueRig(t, a, mutant), queueAdapter: a, violations: map[queueProperty]string{}}
	r.stuckQueue = a.fill(r.queueRig, n)
	r.w.mustRun(t, a.settle)
	r.requireLength(n)
	return r
}

// requireLength ends the test if the adapter has failed to keep n entries in the queue.
func (r *queueRun) requireLength(n int) {
	r.t.Helper()
	if got := r.length(); got < n {
		r.t.Fatalf("the queue has %d entries, but %d should be failing", got, n)
	}
}

// measureCost returns the work of the cluster during one period.
func (r *queueRun) measureCost() waitingCost {
	r.requests = 0
	cost := r.meter(r.client, r.name)
	cost.requests = r.requests

	// The usage report counts the garbage by a walk of the tombstone index, which also lists the entries of change
	// feeds. That walk limits itself to a share of the time, and reads take none in a simulation.
	cost.reads -= cost.tombstoneReads
	r.t.Logf("%d entries: %+v", r.length(), cost)
	return cost
}

// checkCost compares the costs of the short and the long queue. An increase is a violation if it amounts to touching
// each additional entry, and also exceeds the noise. Timers have jitter, so that can be half of the cost.
func (r *queueRun) checkCost(short, long waitingCost) {
	added := r.long - r.short
	compare := func(what string, short, long, perEntry int) {
		if long-short >= max(added*perEntry, short/2) {
			r.violations[constantCost] += fmt.Sprintf("%d %s with %d entries, but %d with %d; ",
				short, what, r.short, long, r.long)
		}
	}
	compare("reads", short.reads, long.reads, 1)
	compare("commits", short.commits, long.commits, 1)
	compare("written keys", short.writes, long.writes, 1)
	compare("messages", short.messages, long.messages, 1)
	compare("bytes sent", short.bytes, long.bytes, 30)
	compare("outside requests", short.requests, long.requests, 1)
}

// checkProgress compares the progress with the queue. It may lag, so only a lasting difference is a violation.
func (r *queueRun) checkProgress(when string) {
	agrees := func() bool {
		want := r.length()
		if r.progressMax != 0 {
			want = min(want, r.progressMax)
		}
		return r.progress() == want
	}
	if !r.await(r.patience, agrees) {
		r.violations[trueProgress] += fmt.Sprintf("%s, %d entries are queued and %d reported; ",
			when, r.length(), r.progress())
	}
}

// checkUnrelatedWork adds work that can succeed behind the failing entries, and waits for its effect.
func (r *queueRun) checkUnrelatedWork() {
	var isDone func() bool
	if r.job == "" {
		isDone = r.addUnrelated()
	} else {
		r.whilePaused(r.job, func() {
			isDone = r.addUnrelated()
			if isDone() {
				r.t.Fatal("the unrelated work was done without the queue")
			}
		})
	}

	if !r.await(r.patience, isDone) {
		r.violations[isolation] += fmt.Sprintf("unrelated work still waits after %v; ", r.patience)
	}
	r.requireLength(r.long)
}

// checkDrain ends the failures, and waits until the queue is empty.
func (r *queueRun) checkDrain() {
	r.unblock()
	if !r.await(r.patience, func() bool { return r.length() == 0 }) {
		r.violations[isolation] += fmt.Sprintf("%d entries remain %v after their failures ended; ",
			r.length(), r.patience)
	}
}

// findViolations returns the properties that a queue violates, each with a description.
func findViolations(t *testing.T, a queueAdapter, mutant string) map[queueProperty]string {
	shortCost := startQueueRun(t, a, a.short, mutant).measureCost()

	r := startQueueRun(t, a, a.long, mutant)
	r.checkCost(shortCost, r.measureCost())
	r.checkProgress("while all entries fail")
	r.checkUnrelatedWork()
	r.checkProgress("after unrelated work")
	r.checkDrain()
	r.checkProgress("in the end")
	return r.violations
}

// Every queue keeps the three properties while its entries fail, and drains afterwards.
func TestQueueContract(t *testing.T) {
	testtier.SkipSlow(t)
	for _, a := range queueAdapters() {
		t.Run(a.name, func(t *testing.T) {
			t.Parallel()
			for property, description := range findViolations(t, a, "") {
				t.Errorf("%q is violated: %s", property, description)
			}
		})
	}
}

// Each property of the contract can fail.
func TestQueueContractDetectsMutants(t *testing.T) {
	adapters := queueAdapters()
	for _, test := range []struct {
		mutant, queue string
		violates      queueProperty
	}{
		{"block: a probe always starts at the first entry", "removal", isolation},
		{"k2v: a failed bucket ends the flush of the index", "k2v-counts", isolation},
		{"block: a probe tries all entries", "resync", constantCost},
		{"reclaim: failed releases cause no backoff", "release", constantCost},
		{"versions: each pass tries all flagged rows", "version-flags", constantCost},
		{"k2v: a failing bucket is sent whole pages", "k2v-counts", constantCost},
		{"replication: a waiting feed is read at every poll", "replication", constantCost},
		{"versions: a pass that other nodes finish stays open", "version-flags", trueProgress},
	} {
		if !sched.MutantRunsInThisBuild(test.mutant) {
			continue
		}
		t.Run(test.mutant, func(t *testing.T) {
			t.Parallel()
			i := slices.IndexFunc(adapters, func(a queueAdapter) bool { return a.name == test.queue })
			violations := findViolations(t, adapters[i], test.mutant)
			if violations[test.violates] == "" {
				t.Errorf("%q still holds; violations: %q", test.violates, violations)
			}
			t.Log(violations[test.violates])
		})
	}
}
