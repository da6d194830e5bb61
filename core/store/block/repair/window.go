package repair

import (
	"context"
	"errors"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// windowBytes limits the total size of the blocks that resync has in progress. The limit on their number varies
	// between windowMin and windowMax.
	windowBytes = 8 << 20
	windowMin   = 8
	windowMax   = 128
	// windowLatency is the time within which a block must be fetched and stored for the window to grow.
	windowLatency = 500 * time.Millisecond
	// blocksPerRecoveryStep is the number of fetched blocks after which a collapsed window may hold one more.
	blocksPerRecoveryStep = 8
)

// fetchWindow limits the number of blocks that resync has in progress. A block that takes less than windowLatency
// widens it by one, and any other narrows it by one.
//
// The window thus doubles with each round trip until the link, the disk or the speed limit is saturated. More blocks
// would only queue there, and take the share of other background traffic, since streams are served in turn.
//
// On a very slow downlink, even windowMin blocks from several replicas fill the router's queue for so long that the
// connections time out, and no block ever arrives. A lost connection therefore collapses the window to one block.
type fetchWindow struct {
	slots *rt.Semaphore // of which the window itself holds windowMax - size
	lock  rt.Locker
	size  int64
	// recoveryLeft is the number of blocks to fetch until the lower limit of size is windowMin again.
	recoveryLeft int64
}

func newFetchWindow(env rt.Env) *fetchWindow {
	w := &fetchWindow{slots: rt.NewSemaphore(env, windowMax), lock: env.NewLock(), size: windowMax}
	w.reset()
	return w
}

// reset returns the window to its initial size.
func (w *fetchWindow) reset() {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.shrinkToMinimum()
}

// minimumSize returns the lower limit of the size. The caller must hold w.lock.
func (w *fetchWindow) minimumSize() int64 { return windowMin - w.recoveryLeft/blocksPerRecoveryStep }

// shrinkToMinimum requires the caller to hold w.lock.
func (w *fetchWindow) shrinkToMinimum() {
	size := min(w.size, w.minimumSize())
	w.slots.Overdraw(w.size - size)
	w.size = size
}

// recordFetch adapts the lower limit of the size to the result of a fetch.
func (w *fetchWindow) recordFetch(err error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	switch {
	case err == nil:
		w.recoveryLeft = max(w.recoveryLeft-1, 0)
	case errors.Is(err, rpc.ErrUnknown):
		w.recoveryLeft = windowMin*blocksPerRecoveryStep - 1
		w.shrinkToMinimum()
	}
}

// acquire waits until another block may start.
func (w *fetchWindow) acquire(ctx context.Context) error { return w.slots.Acquire(ctx, 1) }

// release ends a block that took the given time.
func (w *fetchWindow) release(took time.Duration) {
	w.lock.Lock()
	defer w.lock.Unlock()
	size := min(w.size+1, windowMax)
	if took >= windowLatency {
		size = max(w.size-1, w.minimumSize())
	}
	w.slots.Release(1 + size - w.size)
	w.size = size
}

const (
	// orderedSizeMin is the stored size from which a block waits for its turn. A disk passes over a few smaller ones
	// without a seek.
	orderedSizeMin = 128 << 10
	// turnWaitMin is the least time that a block is prepared to wait for its turn.
	turnWaitMin = 50 * time.Millisecond
)

// writeTurn makes concurrent fetches begin their writes in the order in which they were started. They end in any order,
// and on a hard disk every block that is out of place costs each later download a seek.
type writeTurn struct{ previous, own rt.Waiter }

// nextTurn returns the turn that follows t, which may be the zero value.
func (t writeTurn) nextTurn(env rt.Env) writeTurn {
	return writeTurn{previous: t.own, own: env.NewWaiter()}
}

// awaitTurn waits for the previous block. A slow source must not hold up the others, so it waits only as long as this
// block's fetch took.
func (t writeTurn) awaitTurn(ctx context.Context, size int, fetchTime time.Duration) {
	if t.previous != nil && size >= orderedSizeMin {
		_ = t.previous.ParkFor(ctx, max(fetchTime, turnWaitMin))
	}
}

// endTurn lets the next block proceed. It may be called more than once.
func (t writeTurn) endTurn() { t.own.Unpark() }
