package mail

import (
	"container/list"
	"time"
)

const (
	// cacheBytesMax is the capacity of a server's cache, which all accounts share.
	cacheBytesMax = 48 << 20
	// cacheProtection is how long an entry of the main segment cannot be evicted after its use.
	cacheProtection = time.Minute
)

// cache holds decrypted summaries and pages of header keys. The caller of its methods must hold server.lock.
//
// With plain LRU, a repeated scan of more than the capacity would evict each entry just before it needs it. The main
// segment therefore admits an entry only in place of those that have been idle for a while, and a scan keeps finding
// the part that fits. The other entries pass through a small overflow segment, which serves uses in quick succession.
//
// A page may replace summaries however recently they were used, because it takes 256 of them to derive it again.
type cache struct {
	entries        map[cacheKey]*cacheEntry
	main, overflow cacheSegment
}

// cacheKey identifies either the summary of a blob, or a page of a mailbox.
type cacheKey struct {
	account *Account
	blob    BlobID
	box     MailboxID
	page    UID
}

func (k cacheKey) isPage() bool { return k.blob == BlobID{} }

type cacheEntry struct {
	key      cacheKey
	value    any
	size     int
	lastUsed time.Duration
	segment  *cacheSegment
	element  *list.Element
}

type cacheSegment struct {
	entries list.List // of *cacheEntry, least recently used first
	room    int       // unused bytes
}

func newCache(bytesMax int) *cache {
	return &cache{
		entries:  map[cacheKey]*cacheEntry{},
		main:     cacheSegment{room: bytesMax - bytesMax/8},
		overflow: cacheSegment{room: bytesMax / 8},
	}
}

// get returns a cached value, or nil.
func (c *cache) get(key cacheKey, now time.Duration) any {
	e := c.entries[key]
	if e == nil {
		return nil
	}
	if e.segment == &c.main {
		e.lastUsed = now
		e.segment.entries.MoveToBack(e.element)
	} else {
		c.put(key, e.value, e.size, now)
	}
	return e.value
}

// put adds or replaces a value that occupies about size bytes.
func (c *cache) put(key cacheKey, value any, size int, now time.Duration) {
	if old := c.entries[key]; old != nil {
		c.remove(old)
	}
	c.makeRoom(&c.main, size, now-cacheProtection)
	if key.isPage() {
		c.displaceSummaries(size)
	}
	segment := &c.main
	if segment.room < size {
		segment = &c.overflow
		c.makeRoom(segment, size, now)
	}
	if segment.room >= size {
		e := &cacheEntry{key: key, value: value, size: size, lastUsed: now, segment: segment}
		e.element = segment.entries.PushBack(e)
		c.entries[key] = e
		segment.room -= size
	}
}

// makeRoom evicts entries that have not been used after a given time, until the segment has room for size bytes.
func (c *cache) makeRoom(s *cacheSegment, size int, idleSince time.Duration) {
	for s.room < size && s.entries.Len() > 0 {
		oldest := s.entries.Front().Value.(*cacheEntry)
		if oldest.lastUsed > idleSince {
			return
		}
		c.remove(oldest)
	}
}

// displaceSummaries evicts summaries from the main segment until it has room for size bytes, or has none left.
func (c *cache) displaceSummaries(size int) {
	for next := c.main.entries.Front(); next != nil && c.main.room < size; {
		e := next.Value.(*cacheEntry)
		next = next.Next()
		if !e.key.isPage() {
			c.remove(e)
		}
	}
}

func (c *cache) remove(e *cacheEntry) {
	delete(c.entries, e.key)
	e.segment.entries.Remove(e.element)
	e.segment.room += e.size
}

// removeAccount evicts all entries of an account.
func (c *cache) removeAccount(a *Account) {
	for _, e := range c.entries { //det:ok every entry is judged by itself
		if e.key.account == a {
			c.remove(e)
		}
	}
}

// addToCache caches a value of the account, unless the server has dropped the account's state.
func (a *Account) addToCache(key cacheKey, value any, size int) {
	a.lock.Lock()
	defer a.lock.Unlock()
	if a.account == a {
		a.cache.put(key, value, size, a.env.Now())
	}
}
