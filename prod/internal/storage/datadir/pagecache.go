package datadir

import (
	"sync/atomic"
	"time"
)

// memoryCheckInterval is how long the result of isMemoryScarce is reused.
const memoryCheckInterval = 10 * time.Second

// memoryCheck caches the result of isMemoryScarce. It has no timer, so it costs an idle node nothing.
type memoryCheck struct {
	isEnabled atomic.Bool  // set once the metadata store is open; the block disks may be opened before it
	repeatAt  atomic.Int64 // on the Env.Now clock
	isScarce  atomic.Bool
}

// isMemoryScarce implements diskfs.Options.IsMemoryScarce.
func (st *Storage) isMemoryScarce() bool {
	c := &st.memoryCheck
	now, due := int64(st.env.Now()), c.repeatAt.Load()
	if c.isEnabled.Load() && now >= due && c.repeatAt.CompareAndSwap(due, now+int64(memoryCheckInterval)) {
		c.isScarce.Store(st.kv.NeedsPageCache())
	}
	return c.isScarce.Load()
}
