package transfer

import (
	"slices"
	"sync/atomic"
	"time"

	"granary/core/rt"
)

// corkTimeMax is the longest time for which a cork holds a block. It only covers the waits that an upload cannot
// foresee. A slow processor needs half of it to read and hash the rest of a batch.
const corkTimeMax = 100 * time.Millisecond

// Cork holds blocks of an upload back until they fill a batch, like TCP_CORK. The upload must open it before it waits
// for anything, in particular for its client. It cannot be closed again. A Cork is safe for concurrent use.
type Cork struct {
	isOpen  atomic.Bool
	lock    rt.Locker
	windows []*sendWindow // in which blocks have been held
}

// NewCork returns a closed cork.
func NewCork(env rt.Env) *Cork { return &Cork{lock: env.NewLock()} }

// newForcedCork returns nil, except in some simulations. Their uploads are too short and their links too long for
// batches, so they hold blocks with a cork that only its timer opens.
func newForcedCork(env rt.Env) *Cork {
	if env.Buggify("block: every block waits for a batch", 0.9) {
		return NewCork(env)
	}
	return nil
}

// IsClosed reports whether c is not nil, and still holds its blocks.
func (c *Cork) IsClosed() bool { return c != nil && !c.isOpen.Load() }

// Open lets the blocks go. It does not block, and does nothing if c is nil or open.
func (c *Cork) Open() {
	if c == nil || c.isOpen.Swap(true) {
		return
	}
	c.lock.Lock()
	windows := c.windows
	c.lock.Unlock()
	for _, w := range windows {
		w.flush()
	}
}

// watch makes Open flush a window. It must precede the check of IsClosed for a block of that window.
func (c *Cork) watch(w *sendWindow) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if !slices.Contains(c.windows, w) {
		c.windows = append(c.windows, w)
	}
}
