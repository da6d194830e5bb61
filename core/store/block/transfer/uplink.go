package transfer

import (
	"context"
	"errors"
	"time"

	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// The uplink becomes slow when blocks reach their quorum at less than slowRate, and fast again at
	// fastRate, both in bytes per second. They differ by more than the factor that forwarding gains.
	slowRate = 100e6 / 8
	fastRate = 250e6 / 8
	// windowTime is the transfer time of the blocks that a slow uplink has in flight. windowMin is the lower
	// bound of that window in bytes, and windowInitial its size before the first measurement.
	windowTime    = time.Second
	windowMin     = 2 * local.SizeMax
	windowInitial = 3 * local.SizeMax
	// windowRounds round trips are added to windowTime, because a block needs that many to repair its losses. With a
	// smaller window, the measured rate would be the one that the window allows.
	windowRounds = 8
	// windowCompeting is the lower bound beside another sender, whose queue makes each block take seconds.
	windowCompeting = 4 * local.SizeMax
	// windowStallMax is how long a full window may go without progress before it admits another block, so that
	// hung replicas do not stop the uploads to healthy ones.
	windowStallMax = 15 * time.Second
	// sampleLoadMin is the minimum number of bytes in flight for a rate sample. Smaller transfers measure the
	// latency of the disks rather than the link.
	sampleLoadMin = local.SizeMax / 2
)

// uplinkWindow measures the rate at which blocks reach write quorums in other zones. While that rate is low
// or unknown, it limits the bytes in flight and admits waiting uploads in turn. Every upload then advances
// evenly, and no block waits for the link while its timeout runs.
type uplinkWindow struct {
	env      rt.Env
	endpoint *rpc.Endpoint
	queue    *rt.Mutex // held by the first of the waiting uploads
	released rt.Waiter // wakes the holder of queue

	lock    rt.Locker
	waiting int
	meter   link.Meter
	fast    bool
	rtt     time.Duration // the least round-trip time to the replica of the latest sample
	// admittedAt and lastSize are the time and size of the latest admission.
	admittedAt time.Duration
	lastSize   int64
}

// Slot is the share of the window that one block occupies until it has reached its quorum.
type Slot struct {
	transfer link.Transfer // set at admission
	waited   bool          // the window was full
}

func newUplinkWindow(env rt.Env, endpoint *rpc.Endpoint) *uplinkWindow {
	return &uplinkWindow{
		env:      env,
		endpoint: endpoint,
		queue:    rt.NewMutex(env),
		released: env.NewWaiter(),
		lock:     env.NewLock(),
	}
}

// limits returns the size of the window in bytes, or 0 if the uplink is fast and needs none. rate is the
// uplink's rate in bytes per second, or 0 if unknown. Package rpc notices a saturated uplink before the first
// block has arrived, but not the other limits of a path, so both measurements are used.
func (w *uplinkWindow) limits() (window, rate int64) {
	uplink := w.endpoint.Uplink()
	limit := uplink.Rate
	w.lock.Lock()
	defer w.lock.Unlock()
	switch rate = w.meter.Rate(); {
	case uplink.Competing:
		return max(windowCompeting, rate), 0 // the known rates would keep the node from finding a higher one
	case limit != 0 && limit < fastRate && (w.fast || rate == 0 || limit < rate):
		rate = limit
	case w.fast:
		return 0, rate
	case rate == 0:
		return windowInitial, 0
	}
	return max(windowMin, rate*(windowTime+windowRounds*w.rtt).Milliseconds()/1000), rate
}

// singleBlockRate returns the rate at which blocks have reached their quorums in the last minute. It returns 0 if there
// were none, or if more than one block is in flight.
func (w *uplinkWindow) singleBlockRate() int64 {
	now := w.env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	if w.meter.InFlight() > storedSizeMax {
		return 0
	}
	return w.meter.RecentRate(now)
}

// bindingLimit returns the rate that restricts the uplink, or 0. It ignores a high configured limit that uploads at
// the measured rate would not reach even if they sent several copies of each block.
func bindingLimit(uplink rpc.UplinkStatus, measured int64) int64 {
	const copies = 4
	if measured > 0 && uplink.UploadLimit >= max(fastRate, copies*measured) && uplink.Capacity == 0 {
		return 0
	}
	return uplink.Rate
}

// isLimited reports whether the uplink is slow, is saturated, or has not been measured yet.
func (w *uplinkWindow) isLimited() bool {
	// However fast a saturated uplink is, a second copy on it doubles the time of an upload. It needs no window,
	// though: no block waits long enough to time out, and spacing the blocks would slow a long link down.
	window, rate := w.limits()
	return window > 0 || bindingLimit(w.endpoint.Uplink(), rate) != 0
}

// acquire waits until a block of the given size may be sent. The caller must release the slot.
func (w *uplinkWindow) acquire(ctx context.Context, size int64) (*Slot, error) {
	slot := &Slot{}
	if w.tryAdmit(slot, size, false) == 0 {
		return slot, nil
	}

	defer timing.From(ctx).Begin(timing.Uplink).End()
	slot.waited = true
	w.addWaiting(1)
	defer w.addWaiting(-1)

	if err := w.queue.Lock(ctx); err != nil {
		return nil, err
	}
	defer w.queue.Unlock()

	for stalled := false; ; {
		wait := w.tryAdmit(slot, size, stalled)
		if wait == 0 {
			return slot, nil
		}
		err := w.released.ParkFor(ctx, wait)
		stalled = errors.Is(err, rt.ErrTimeout)
		if err != nil && !stalled {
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
func (w *uplinkWindow) tryAdmit(slot *Slot, size int64, force bool) (wait time.Duration) {
	window, rate := w.limits()
	now := w.env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	switch {
	case window == 0 || force:
	case w.meter.InFlight() >= window || (w.waiting > 0 && !slot.waited):
		// A new block must not overtake the waiting ones, even if there is space.
		return windowStallMax
	case w.meter.InFlight() > 0 && rate > 0:
		transfer := time.Duration(min(w.lastSize, w.meter.InFlight()) * int64(time.Second) / rate)
		wait = w.admittedAt + transfer/2 - now
		if wait > 0 {
			return min(wait, windowStallMax)
		}
	}

	slot.transfer = w.meter.Begin(now, size)
	w.admittedAt = now
	w.lastSize = size
	return 0
}

func (w *uplinkWindow) bytesInFlight() int64 {
	w.lock.Lock()
	defer w.lock.Unlock()
	return w.meter.InFlight()
}

// resize changes a slot to the size of the compressed block. A size of 0 releases the slot.
func (w *uplinkWindow) resize(slot *Slot, size int64) {
	now := w.env.Now()
	w.lock.Lock()
	before := w.meter.InFlight()
	w.meter.Resize(now, &slot.transfer, size)
	wake := w.meter.InFlight() < before && w.waiting > 0
	w.lock.Unlock()
	if wake {
		w.released.Unpark()
	}
}

// recordQuorum takes and returns a rate sample from a block whose quorum was just completed by a remote replica
// with the given round-trip time. It returns 0 if too few bytes were in flight.
func (w *uplinkWindow) recordQuorum(slot *Slot, rtt link.RTT) int64 {
	now := w.env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	load := w.meter.MeanInFlight(now, slot.transfer)
	if load < sampleLoadMin {
		return 0
	}
	sample := w.meter.Sample(now, slot.transfer, load, rtt)
	w.rtt = rtt.Least
	w.fast = w.meter.Rate() >= fastRate || (w.fast && w.meter.Rate() >= slowRate)
	return sample
}

// hedgeDelay returns the time after which a block in the window is overdue: four times the transfer time of
// the whole window, since forwarded copies and other nodes may share the uplink.
func (w *uplinkWindow) hedgeDelay() time.Duration {
	window, rate := w.limits()
	if rate == 0 {
		return windowStallMax
	}
	return time.Second + link.OverdueAfter(window, rate)
}
