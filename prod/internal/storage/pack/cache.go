package pack

import (
	"slices"
	"sync"

	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
)

// A CacheLimiter lets this many bytes or ranges stay cached.
const cachedBytesMax, cachedRangesMax = 16 << 20, 256

// CacheLimiter keeps the content of one disk's blocks from displacing the metadata in the page cache. A MiB of content
// costs one seek to read again, whereas a MiB of metadata costs 256, which the kernel does not know.
//
// The most recent ranges stay cached, because clients often read a block in several small requests.
//
// It is safe for concurrent use. A nil CacheLimiter does nothing.
type CacheLimiter struct {
	// IsMemoryScarce, if not nil, enables the limit while it returns true. It must be cheap.
	IsMemoryScarce func() bool

	mu     sync.Mutex
	recent []fileRange // oldest first
	size   int64       // of recent, in bytes
}

type fileRange struct {
	path           string
	offset, length int64
}

func (c *CacheLimiter) isActive() bool {
	return c != nil && c.IsMemoryScarce != nil && c.IsMemoryScarce()
}

// NoteUse records that a range of a file has been read, or written and synced, and evicts the ranges that were used
// longest ago. The offset and the length are in bytes.
func (c *CacheLimiter) NoteUse(dir durable.Dir, path string, offset, length int64) {
	if !c.isActive() {
		return
	}
	for _, old := range c.addRange(fileRange{path, offset, length}) {
		if f, err := dir.Open(old.path); err == nil { // the file may have been deleted since
			warmup.Evict(f, old.offset, old.length)
			f.Close()
		}
	}
}

func (c *CacheLimiter) addRange(r fileRange) (evicted []fileRange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(c.recent, r); i >= 0 {
		c.recent, c.size = slices.Delete(c.recent, i, i+1), c.size-r.length
	}
	c.recent, c.size = append(c.recent, r), c.size+r.length

	for c.size > cachedBytesMax || len(c.recent) > cachedRangesMax {
		oldest := c.recent[0]
		c.recent, c.size = c.recent[1:], c.size-oldest.length
		evicted = append(evicted, oldest)
	}
	return evicted
}

// noteRecord is NoteUse for a record of pack p.
func (c *CacheLimiter) noteRecord(dir durable.Dir, p *pack, r record) {
	c.NoteUse(dir, p.path, offsetOf(r.page), offsetOf(r.pages))
}
