package job

import (
	"context"
	"time"
)

const (
	// clientActivityTTL is how long clients count as active after a request.
	clientActivityTTL = time.Second
	// itemCostMin is the least number of bytes that ThrottleItem charges while clients are active.
	itemCostMin = 256 << 10
	// yieldFactor is the ratio of rest to work in Yield. yieldMax limits the rest after a step that a stalled disk
	// has prolonged.
	yieldFactor = 3
	yieldMax    = time.Second
)

// NoteClientRequest records that the node is serving a client, which makes its jobs yield for the next second.
func (r *Registry) NoteClientRequest() { r.clientsUntil.Store(int64(r.env.Now() + clientActivityTTL)) }

func (r *Registry) hasActiveClients() bool { return int64(r.env.Now()) < r.clientsUntil.Load() }

// SetSpeedLimit sets the limit in bytes per second that Throttle enforces; 0 means unlimited.
func (j *Job) SetSpeedLimit(bytesPerSecond int64) {
	j.lock.Lock()
	defer j.lock.Unlock()
	j.bytesPerSecond, j.throttledUntil = max(0, bytesPerSecond), nil
	j.publishMetrics()
}

// Throttle records bytes as transferred, then blocks while the job is paused and for as long as its speed
// limit requires. Concurrent callers share the limit. If ctx is done first, Throttle returns its error.
func (j *Job) Throttle(ctx context.Context, bytes int64) error {
	return j.ThrottleLane(ctx, 0, bytes)
}

// ThrottleLane is like Throttle for a job that works on several independent devices, numbered from 0. The speed
// limit applies to each of these lanes separately.
func (j *Job) ThrottleLane(ctx context.Context, lane int, bytes int64) error {
	return j.chargeAndWait(ctx, lane, bytes, bytes)
}

// ThrottleLaneIfBusy is like ThrottleLane, but the bytes count toward the speed limit only while clients are active.
func (j *Job) ThrottleLaneIfBusy(ctx context.Context, lane int, bytes int64) error {
	if j.registry.hasActiveClients() {
		return j.ThrottleLane(ctx, lane, bytes)
	}
	return j.chargeAndWait(ctx, lane, bytes, 0)
}

// ThrottleItem is like Throttle for one item with a fixed cost, such as the syncs of a file. While clients are
// active, the item counts as at least 256 KiB toward the speed limit, which thus also limits the items per second.
func (j *Job) ThrottleItem(ctx context.Context, bytes int64) error {
	if j.registry.hasActiveClients() {
		return j.chargeAndWait(ctx, 0, bytes, max(bytes, itemCostMin))
	}
	return j.Throttle(ctx, bytes)
}

func (j *Job) chargeAndWait(ctx context.Context, lane int, bytes, cost int64) error {
	j.lock.Lock()
	now := j.env.Now()
	j.bytes += bytes
	j.env.Count("job_bytes_total", float64(bytes), "name", j.name)
	var wait time.Duration
	if j.bytesPerSecond > 0 {
		for len(j.throttledUntil) <= lane {
			j.throttledUntil = append(j.throttledUntil, now)
		}
		seconds, rest := cost/j.bytesPerSecond, cost%j.bytesPerSecond
		j.throttledUntil[lane] = max(j.throttledUntil[lane], now) + time.Duration(seconds)*time.Second +
			time.Duration(rest*int64(time.Second/time.Microsecond)/j.bytesPerSecond)*time.Microsecond
		wait = j.throttledUntil[lane] - now
	}
	j.lock.Unlock()
	return j.sleep(ctx, wait)
}

// Yield follows a step of local work that took the given time. While clients are active it rests three times as
// long, so that most of their requests find the disks idle. Unlike a fixed rate, this scales with the hardware, which
// suits a job that has to keep up with the clients. Yield also blocks while the job is paused.
func (j *Job) Yield(ctx context.Context, worked time.Duration) error {
	if !j.registry.hasActiveClients() {
		worked = 0
	}
	return j.sleep(ctx, min(yieldFactor*worked, yieldMax))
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
