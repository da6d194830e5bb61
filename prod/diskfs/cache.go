package diskfs

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"granary/core/block"
	"granary/core/fair"
	"granary/core/rt"
)

const (
	// largeMin is the size from which on a file may bypass the page cache, in bytes.
	largeMin = block.SizeMax
	// cacheRate is how many large files may enter the page cache in a second. Those of cacheBurst may enter
	// at once.
	cacheRate  = 2
	cacheBurst = 8 * time.Second
)

// cachePolicy decides which files go through the page cache. Small ones always do. A large one enters it when
// it is written, or read for the second time, but only at cacheRate. So a new photo and a popular video come
// from memory. A backup or a scrub does not push them and the metadata out, and needs less CPU.
//
// Source: Johnson and Shasha, "2Q"; the sequential cutoff of bcache.
type cachePolicy struct {
	entries *fair.Limiter
	// recent has a fingerprint of each recent file, with the bit cached. A file takes the slot of an older
	// one. A wrong answer costs only time.
	recent [1 << 14]atomic.Uint32
}

const cached = 1

func newCachePolicy(env rt.Env) *cachePolicy {
	return &cachePolicy{entries: fair.NewLimiter(env, cacheRate, cacheBurst)}
}

func (c *cachePolicy) slot(h block.Hash) (slot *atomic.Uint32, fingerprint uint32) {
	i := int(binary.LittleEndian.Uint16(h[4:])) % len(c.recent)
	return &c.recent[i], binary.LittleEndian.Uint32(h[8:]) &^ cached
}

// admitWrite reports whether a file is to be written through the page cache.
func (c *cachePolicy) admitWrite(h block.Hash, size int) bool { return size < largeMin || c.enter(h) }

// admitRead reports whether a file is to be read through the page cache.
func (c *cachePolicy) admitRead(h block.Hash, size int) bool {
	slot, fingerprint := c.slot(h)
	switch state := slot.Load(); {
	case size < largeMin || state == fingerprint|cached:
		return true
	case state == fingerprint:
		return c.enter(h)
	}
	slot.Store(fingerprint)
	return false
}

// enter records a large file as cached, if the rate allows it.
func (c *cachePolicy) enter(h block.Hash) bool {
	_, ok := c.entries.Reserve("", 1, 0)
	if ok {
		slot, fingerprint := c.slot(h)
		slot.Store(fingerprint | cached)
	}
	return ok
}
