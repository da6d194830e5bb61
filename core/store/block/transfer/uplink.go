package transfer

import (
	"context"
	"errors"
	"time"

	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// remoteRTT is the minimum round-trip time at which a node of another zone counts as being behind the
	// uplink. Zones that are racks of one data center are closer.
	remoteRTT = 2 * time.Millisecond
	// The uplink becomes slow when blocks reach their quorum at less than slowRate, and fast again at
	// fastRate, both in bytes per second. They differ by more than the factor that forwarding gains.
	slowRate = 100e6 / 8
	fastRate = 250e6 / 8
	// windowTime is the transfer time of the blocks that a slow uplink has in flight. windowMin is the lower
	// bound of that window in bytes, and windowInitial its size before the first measurement.
	windowTime    = time.Second
	windowMin     = 2 * local.SizeMax
	windowInitial = 3 * local.SizeMax
	// windowStallMax is how long a full window may go without progress before it admits another block, so that
	// hung replicas do not stop the uploads to healthy ones.
	windowStallMax = 15 * time.Second
	// sampleLoadMin is the minimum number of bytes in flight for a rate sample. Smaller transfers measure the
	// latency of the disks rather than the link.
	sampleLoadMin = local.SizeMax / 2
	// replicaRateTTL is how long the rate or the failure of a replica influences the choice of replicas.
	replicaRateTTL = 5 * time.Minute
)

// uplinkWindow measures the rate at which blocks reach write quorums in other zones. While that rate is low
// or unknown, it limits the bytes in flight and admits waiting uploads in turn. Every upload then advances
// evenly, and no block waits for the link while its timeout runs.
type uplinkWindow struct {
	env      rt.Env
	endpoint *rpc.Endpoint
	queue    *rt.Mutex // held by the first of the waiting uploads
	released rt.Waiter // wakes the holder of queue

	lock     rt.Locker
	waiting  int
	inFlight int64         // bytes
	load     int64         // integral of inFlight over time, in byte-milliseconds
	loadAt   time.Duration // when load was last updated
	rate     int64         // moving average in bytes per second; 0 before the first sample
	fast     bool
	// admittedAt and lastSize are the time and size of the latest admission.
	admittedAt time.Duration
	lastSize   int64
	replicas   map[rt.NodeID]replicaRate
}

// replicaRate is the recent experience with one remote replica. The zero value means that there is none.
type replicaRate struct {
	rate   int64 // bytes per second
	failed bool  // a write reached its quorum without the replica, although it was the first choice
	at     time.Duration
}

// Slot is the share of the window that one block occupies until it has reached its quorum.
type Slot struct {
	size   int64
	load   int64 // uplinkWindow.load at admission
	since  time.Duration
	waited bool // the window was full
}

func newUplinkWindow(env rt.Env, endpoint *rpc.Endpoint) *uplinkWindow {
	return &uplinkWindow{env: env, endpoint: endpoint, queue: rt.NewMutex(env), released: env.NewWaiter(),
		lock: env.NewLock(), replicas: map[rt.NodeID]replicaRate{}}
}

// limits returns the size of the window in bytes, or 0 if the uplink is fast and needs none. rate is the
// uplink's rate in bytes per second, or 0 if unknown. Package rpc notices a saturated uplink before the first
// block has arrived, but not the other limits of a path, so both measurements are used.
func (w *uplinkWindow) limits() (window, rate int64) {
	link := w.endpoint.Uplink()
	w.lock.Lock()
	defer w.lock.Unlock()
	switch rate = w.rate; {
	case link.Bottleneck && link.Rate < fastRate && (w.fast || rate == 0 || link.Rate < rate):
		rate = link.Rate
	case w.fast:
		return 0, rate
	case rate == 0:
		return windowInitial, 0
	}
	return max(windowMin, rate*windowTime.Milliseconds()/1000), rate
}

// isLimited reports whether the uplink is slow or has not been measured yet.
func (w *uplinkWindow) isLimited() bool {
	window, _ := w.limits()
	return window > 0
}

// acquire waits until a block of the given size may be sent. The caller must release the slot.
func (w *uplinkWindow) acquire(ctx context.Context, size int64) (*Slot, error) {
	slot := &Slot{size: size}
	if w.tryAdmit(slot, false) == 0 {
		return slot, nil
	}
	w.env.Sometimes("a block waited for the uplink", true)
	defer timing.From(ctx).Begin(timing.Uplink).End()
	slot.waited = true
	w.addWaiting(1)
	defer w.addWaiting(-1)
	if err := w.queue.Lock(ctx); err != nil {
		return nil, err
	}
	defer w.queue.Unlock()
	for stalled := false; ; {
		wait := w.tryAdmit(slot, stalled)
		if wait == 0 {
			return slot, nil
		}
		err := w.released.ParkFor(ctx, wait)
		if stalled = errors.Is(err, rt.ErrTimeout); err != nil && !stalled {
			return nil, err
		}
	}
}

func (w *uplinkWindow) addWaiting(n int) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.waiting += n
}

// tryAdmit admits a block and returns 0 if the window has space and no other block is ahead of it, or if force
// is set. Otherwise it returns the time after which the block may be forced in.
//
// Admissions are at least half a block's transfer time apart. Blocks that start together share the link and end
// together, which would leave it idle until the next ones start.
func (w *uplinkWindow) tryAdmit(slot *Slot, force bool) (wait time.Duration) {
	window, rate := w.limits()
	now := w.env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	switch {
	case window == 0 || force:
	case w.inFlight >= window || w.waiting > 0 && !slot.waited:
		// A new block must not overtake the waiting ones, even if there is space.
		return windowStallMax
	case w.inFlight > 0 && rate > 0:
		transfer := time.Duration(min(w.lastSize, w.inFlight) * int64(time.Second) / rate)
		if wait = w.admittedAt + transfer/2 - now; wait > 0 {
			return min(wait, windowStallMax)
		}
	}

	w.addInFlight(now, slot.size)
	slot.load, slot.since, w.admittedAt, w.lastSize = w.load, now, now, slot.size
	return 0
}

// addInFlight changes the number of bytes in flight. The caller must hold w.lock.
func (w *uplinkWindow) addInFlight(now time.Duration, bytes int64) {
	if elapsed := now.Milliseconds() - w.loadAt.Milliseconds(); elapsed > 0 {
		w.load, w.loadAt = w.load+w.inFlight*elapsed, now
	}
	w.inFlight += bytes
}

func (w *uplinkWindow) bytesInFlight() int64 {
	w.lock.Lock()
	defer w.lock.Unlock()
	return w.inFlight
}

// resize changes a slot to the size of the compressed block. A size of 0 releases the slot.
func (w *uplinkWindow) resize(slot *Slot, size int64) {
	now := w.env.Now()
	w.lock.Lock()
	w.addInFlight(now, size-slot.size)
	wake := size < slot.size && w.waiting > 0
	slot.size = size
	w.lock.Unlock()
	if wake {
		w.released.Unpark()
	}
}

// recordQuorum takes a rate sample from a block whose quorum was completed by the given remote replica. By
// Little's law, the rate is the mean number of bytes in flight divided by the time in flight.
func (w *uplinkWindow) recordQuorum(slot *Slot, last rt.NodeID) {
	rtt, _ := w.endpoint.RTT(last)
	now, previous := w.env.Now(), w.rateOf(last)
	w.lock.Lock()
	defer w.lock.Unlock()
	w.addInFlight(now, 0)
	took := now - slot.since
	load := (w.load - slot.load) / max(1, took.Milliseconds())
	if load < sampleLoadMin {
		return
	}
	sample := load * 1000 / max(1, (took-rtt.Least).Milliseconds())
	w.rate = averageRate(w.rate, sample)
	w.fast = w.rate >= fastRate || w.fast && w.rate >= slowRate
	w.replicas[last] = replicaRate{rate: averageRate(previous.rate, sample), at: now}
}

// averageRate adds a sample to a moving average, which is 0 before the first sample.
func averageRate(mean, sample int64) int64 {
	if mean == 0 {
		return sample
	}
	return mean + (sample-mean)/3
}

// recordFailure notes that a write had to reach its quorum without the replica that was chosen first.
func (w *uplinkWindow) recordFailure(id rt.NodeID) {
	now := w.env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	w.replicas[id] = replicaRate{failed: true, at: now}
}

func (w *uplinkWindow) rateOf(id rt.NodeID) replicaRate {
	now := w.env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	if r := w.replicas[id]; now-r.at < replicaRateTTL {
		return r
	}
	return replicaRate{}
}

// hedgeDelay returns the time after which a block in the window is overdue: four times the transfer time of
// the whole window, since forwarded copies and other nodes may share the uplink.
func (w *uplinkWindow) hedgeDelay() time.Duration {
	window, rate := w.limits()
	if rate == 0 {
		return windowStallMax
	}
	return time.Second + time.Duration(4*1000*window/rate)*time.Millisecond
}
