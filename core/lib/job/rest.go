package job

import (
	"cmp"
	"context"
	"errors"
	"time"
)

const (
	// clientActivityTTL is how long clients count as active after a request.
	clientActivityTTL = time.Second
	// itemCostMin is the least number of bytes that ChargeItem charges while clients are active.
	itemCostMin = 256 << 10
	// limitCheckInterval is how soon a resting job notices that its speed limit has changed.
	limitCheckInterval = 5 * time.Second
)

// RestRatio derives the length of a rest from the duration of the work before it. Unlike a fixed rate, this scales
// with the hardware.
type RestRatio struct {
	// Factor is the ratio of rest to work.
	Factor int
	// Max limits the rest after a step that a stalled disk has prolonged.
	Max time.Duration
}

// RestAfter returns the length of the rest after work that took the given time.
func (r RestRatio) RestAfter(took time.Duration) time.Duration {
	return min(time.Duration(r.Factor)*took, r.Max)
}

var (
	clientRest     = RestRatio{Factor: 3, Max: time.Second}
	congestionRest = RestRatio{Factor: 9, Max: 3 * time.Minute}
)

// Yield selects the other work for which a job leaves the disks idle after a step.
type Yield uint8

const (
	// YieldNever leaves the job's pace to its speed limit.
	YieldNever Yield = iota
	// YieldToClients rests three times as long as the step took while clients are active, so that most of their
	// requests find the disks idle. It suits a job that has to keep up with the clients.
	YieldToClients
	// YieldToAll rests nine times as long as the step took, even without clients. It suits work that can wait while
	// a disk is congested.
	YieldToAll
)

// Charge selects how a step counts toward the speed limit.
type Charge uint8

const (
	// ChargeBytes counts the bytes of the step. Even a step without any waits for those of concurrent steps.
	ChargeBytes Charge = iota
	// ChargeItem is for one item with a fixed cost, such as the syncs of a file. While clients are active, it counts
	// as at least 256 KiB, so that the speed limit also limits the items per second.
	ChargeItem
	// ChargeIfBusy counts the bytes only while clients are active.
	ChargeIfBusy
	// ChargeNothing ignores the bytes and the speed limit, for a step that is charged in a separate call.
	ChargeNothing
)

// Work describes a step of a job to [Job.Rest].
type Work struct {
	// Bytes is the amount of data in the step, and Charge is how it counts toward the speed limit.
	Bytes  int64
	Charge Charge
	// Disk numbers the device from 0, for a job that works on several independent ones. The speed limit applies to
	// each of them separately.
	Disk int
	// Took is the duration of the step. It matters only if Yield is set.
	Took  time.Duration
	Yield Yield
}

// Rest paces a job. It first yields to other work, and then records the bytes as transferred and waits for as long as
// the speed limit requires. Concurrent callers share that limit. Rest also blocks while the job is paused.
//
// Errors: that of ctx, if it is done first.
func (j *Job) Rest(ctx context.Context, work Work) error {
	yieldErr := j.yield(ctx, work)
	return cmp.Or(yieldErr, j.awaitSpeedLimit(ctx, work))
}

func (j *Job) yield(ctx context.Context, work Work) error {
	switch work.Yield {
	case YieldToClients:
		var rest time.Duration
		if j.registry.hasActiveClients() {
			rest = clientRest.RestAfter(work.Took)
		}
		return j.sleep(ctx, rest)
	case YieldToAll:
		if err := j.env.Sleep(ctx, congestionRest.RestAfter(work.Took)); err != nil {
			return err
		}
		return j.WaitWhilePaused(ctx)
	}
	return nil
}

func (j *Job) awaitSpeedLimit(ctx context.Context, work Work) error {
	cost := work.Bytes
	switch {
	case work.Charge == ChargeNothing:
		return nil
	case work.Charge == ChargeItem && j.registry.hasActiveClients():
		cost = max(cost, itemCostMin)
	case work.Charge == ChargeIfBusy && !j.registry.hasActiveClients():
		cost = 0
	}

	// Under a low limit, one block can cost hours, which must not delay the effect of a new limit.
	wait, limit := j.charge(work, cost)
	for ; wait > limitCheckInterval; wait -= limitCheckInterval {
		if err := j.env.Sleep(ctx, limitCheckInterval); err != nil {
			return err
		}
		if j.State().Speed != limit {
			return j.WaitWhilePaused(ctx)
		}
	}
	return j.sleep(ctx, wait)
}

// charge records the bytes of a step, counts its cost toward the speed limit, and returns the time to wait
// and that limit.
func (j *Job) charge(work Work, cost int64) (wait time.Duration, bytesPerSecond int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	now := j.env.Now()
	j.bytes += work.Bytes
	j.env.Count("job_bytes_total", float64(work.Bytes), "name", j.spec.Name)
	if j.bytesPerSecond == 0 {
		return 0, 0
	}

	for len(j.throttledUntil) <= work.Disk {
		j.throttledUntil = append(j.throttledUntil, now)
	}
	// Whole seconds are divided out first, so that a large cost cannot overflow.
	seconds := cost / j.bytesPerSecond
	micros := cost % j.bytesPerSecond * int64(time.Second/time.Microsecond) / j.bytesPerSecond
	duration := time.Duration(seconds)*time.Second + time.Duration(micros)*time.Microsecond
	j.throttledUntil[work.Disk] = max(j.throttledUntil[work.Disk], now) + duration
	return j.throttledUntil[work.Disk] - now, j.bytesPerSecond
}

// sleep blocks for d, and then for as long as the job is paused.
func (j *Job) sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		if err := j.env.Sleep(ctx, d); err != nil {
			return err
		}
	}
	return j.WaitWhilePaused(ctx)
}

// ErrCannotThrottle means that a job would ignore a speed limit.
var ErrCannotThrottle = errors.New("the job cannot be throttled")

// SetSpeedLimit sets the limit in bytes per second that Rest enforces; 0 means unlimited. A Rest that is waiting
// for the previous limit ends within five seconds.
//
// Errors: ErrCannotThrottle for any other limit than 0, unless the job's Spec has CanThrottle.
func (j *Job) SetSpeedLimit(bytesPerSecond int64) error {
	if bytesPerSecond > 0 && !j.spec.CanThrottle {
		return ErrCannotThrottle
	}

	j.lock.Lock()
	defer j.lock.Unlock()
	j.bytesPerSecond = max(0, bytesPerSecond)
	j.throttledUntil = nil
	j.publishMetrics()
	return nil
}

// NoteClientRequest records that the node is serving a client, which makes its jobs yield for the next second.
func (r *Registry) NoteClientRequest() { r.clientsUntil.Store(int64(r.env.Now() + clientActivityTTL)) }

func (r *Registry) hasActiveClients() bool { return int64(r.env.Now()) < r.clientsUntil.Load() }
