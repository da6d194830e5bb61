package transfer

import (
	"context"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// rangeCacheMax is the number of partly read blocks that a node keeps in memory.
	rangeCacheMax = 16
	// rangeCacheLifetime is the time after which the range cache is emptied. An idle node thus gets the memory back,
	// and the cache does not hide a damaged file or keep deleted content for longer.
	rangeCacheLifetime = time.Minute
)

// rangeCache holds the verified content of the blocks that were last read in part, so that consecutive ranges fetch,
// verify and decompress a block once. A hash identifies its content, so no entry is ever out of date. It is safe for
// concurrent use.
type rangeCache struct {
	env   rt.Env
	group *rt.Group

	lock   rt.Locker
	blocks []cachedBlock // least recently used first; guarded by lock
}

// CacheKey identifies a block in the range cache. Buckets do not share entries, because the speed of a read would
// otherwise tell one tenant that another has just read the same content.
type CacheKey struct {
	Bucket [16]byte
	Hash   local.Hash
}

type cachedBlock struct {
	key     CacheKey
	content *local.SharedContent
}

// findLocked returns the index of a block in c.blocks, or -1.
func (c *rangeCache) findLocked(key CacheKey) int {
	return slices.IndexFunc(c.blocks, func(b cachedBlock) bool { return b.key == key })
}

func (c *rangeCache) contains(key CacheKey) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.findLocked(key) >= 0
}

// lendBlock makes a block the read-only content of the new buffer dst. It returns false if the block is not cached.
func (c *rangeCache) lendBlock(key CacheKey, dst *local.Buffer) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	i := c.findLocked(key)
	if i < 0 {
		return false
	}
	b := c.blocks[i]
	c.blocks = append(slices.Delete(c.blocks, i, i+1), b)
	dst.Borrow(b.content)
	return true
}

// addBlock keeps the verified content of buf, which becomes read-only, in place of the least recently used block.
func (c *rangeCache) addBlock(key CacheKey, buf *local.Buffer) {
	limit := c.env.BatchLimit("block: cached blocks", rangeCacheMax)
	c.lock.Lock()
	wasEmpty := len(c.blocks) == 0
	if c.findLocked(key) < 0 { // a concurrent read may have added it
		c.blocks = append(c.blocks, cachedBlock{key, buf.Share()})
	}
	c.shrinkLocked(limit)
	c.lock.Unlock()
	if wasEmpty {
		c.group.Go("expire range cache", c.clearLater)
	}
}

// clearLater empties the cache after rangeCacheLifetime, or when the node stops.
func (c *rangeCache) clearLater(ctx context.Context) error {
	_ = c.env.Sleep(ctx, rangeCacheLifetime)
	c.lock.Lock()
	defer c.lock.Unlock()
	c.shrinkLocked(0)
	return nil
}

// shrinkLocked evicts all but the n most recently used blocks.
func (c *rangeCache) shrinkLocked(n int) {
	for len(c.blocks) > n {
		c.blocks[0].content.Release()
		c.blocks = slices.Delete(c.blocks, 0, 1)
	}
}
