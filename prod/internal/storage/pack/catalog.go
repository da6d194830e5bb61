package pack

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
)

// catalog is the state in memory that all parts of a store share: the packs, their records, and the changes that the
// index file lacks. It reads the headers of records, but changes no file.
type catalog struct {
	hasLoss atomic.Bool // see TakeLoss

	// mu guards the rest, most fields of each pack, and those of the other parts that say so. It is never held during
	// I/O. A method of any part whose name ends in Locked requires it, once the store is shared.
	mu      sync.Mutex
	table   table
	packs   []*pack // by slot; never shrinks
	byID    map[uint64]*pack
	unsaved []byte // the index entries that are not in the file; its bytes are never overwritten
	// indexIsStale is set when a scan has dropped a record from the table, which cannot be logged without its hash.
	indexIsStale bool
	quarantined  map[block.Hash][]record // see quarantine.go
	replacements map[block.Hash]record   // the newest records of the blocks in removeSuperseded's backlog
}

func newCatalog(keyMask uint64) *catalog {
	c := &catalog{
		byID:         map[uint64]*pack{},
		quarantined:  map[block.Hash][]record{},
		replacements: map[block.Hash]record{},
	}
	c.table.seed, c.table.keyMask = maphash.MakeSeed(), keyMask
	return c
}

// addPack gives a pack the next slot.
func (c *catalog) addPack(p *pack) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.slot = uint32(len(c.packs))
	c.packs, c.byID[p.id] = append(c.packs, p), p
}

func (c *catalog) packOf(r record) *pack {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.packs[r.slot]
}

// selectPacks returns the packs for which match, which runs under c.mu, returns true.
func (c *catalog) selectPacks(match func(*pack) bool) (found []*pack) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.packs {
		if match(p) {
			found = append(found, p)
		}
	}
	return found
}

// selectRecords returns the records for which match, which runs under c.mu, returns true.
func (c *catalog) selectRecords(match func(record) bool) (found []record) {
	for shard := range shards {
		c.mu.Lock()
		found = c.table.appendShard(found, shard, match)
		c.mu.Unlock()
	}
	return found
}

// keyOf needs no lock.
func (c *catalog) keyOf(h block.Hash) key { return c.table.keyOf(h) }

// lookUp returns the records that may belong to a block, oldest first.
func (c *catalog) lookUp(h block.Hash) []record {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.table.lookUp(c.keyOf(h))
}

// isCurrent reports whether a record is still in the table, and has the same state.
func (c *catalog) isCurrent(r record) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, ok := c.table.get(r)
	return ok && now == r
}

// putLocked adds a record to the table, or changes its state.
func (c *catalog) putLocked(r record) {
	c.deleteLocked(r)
	c.table.insert(r)
	c.packs[r.slot].account(r, 1)
}

func (c *catalog) deleteLocked(r record) {
	if old, ok := c.table.delete(r); ok {
		c.packs[r.slot].account(old, -1)
	}
}

// add enters a record of block h into the table and the index.
func (c *catalog) add(h block.Hash, r record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.putLocked(r)
	c.logLocked(h, r)
}

// retire changes the state of a live record of block h to dead. It reports whether the record was live.
func (c *catalog) retire(h block.Hash, r record) bool { return c.changeState(h, r, live, dead) }

// changeState reports whether a record of block h had the state from, and if so gives it the state to.
func (c *catalog) changeState(h block.Hash, r record, from, to state) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now, ok := c.table.get(r); !ok || now.state != from {
		return false
	}
	r.state = to
	c.putLocked(r)
	c.logLocked(h, r)
	return true
}

// forget drops a record whose header cannot be verified, and leaves its bytes alone. The next Open scans them. h is the
// block that the record is presumed to belong to, or nil if the index lacks it. An entry for another block is ignored.
func (c *catalog) forget(h *block.Hash, r record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked(h, r)
}

// forgetLocked reports whether the record was current.
func (c *catalog) forgetLocked(h *block.Hash, r record) bool {
	if now, ok := c.table.get(r); !ok || now != r {
		return false
	}
	c.deleteLocked(r)
	c.packs[r.slot].isSuspect = true
	if h != nil {
		r.state = erased
		c.logLocked(*h, r)
	}
	return true
}

// abandon is forget for a live record of block h that is being removed or replaced, and may have a bad
// sector. The index lists it as dead.
func (c *catalog) abandon(h block.Hash, r record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.forgetLocked(nil, r) {
		r.state = dead
		c.logLocked(h, r)
		c.packs[r.slot].addUnerased(r)
	}
}

func (c *catalog) logLocked(h block.Hash, r record) {
	c.unsaved = indexEntry{h, c.packs[r.slot].id, r.page, r.pages, uint32(r.state)}.appendTo(c.unsaved)
}

func (c *catalog) unsavedSize() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.unsaved)
}

func (c *catalog) selectLive(shard byte) []record {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.table.appendShard(nil, int(shard), func(r record) bool { return r.state == live })
}

func (c *catalog) expectedSize(p *pack) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return p.size
}

// noteSize records a loss if a pack has shrunk. Because of appends, expected must have been read before actual.
func (c *catalog) noteSize(p *pack, actual, expected int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	lacking := max(0, expected-actual)
	if lacking > p.lacking && p.liveBytes > 0 {
		c.hasLoss.Store(true)
	}
	p.lacking = lacking
}

// noteLinks records and reports whether a pack has other hard links.
func (c *catalog) noteLinks(p *pack, stat unix.Stat_t) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.isLinked = stat.Nlink > 1
	return p.isLinked
}

func (c *catalog) measureLinkedGarbage() (size int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.packs {
		if p.isLinked {
			size += p.garbage
		}
	}
	return size
}

// recentInodeError returns the error of a pack with a bad inode, until the next attempt to open it is due.
func (c *catalog) recentInodeError(p *pack) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.hasBadInode() && time.Now().Before(p.rescanAt) {
		return p.scanErr
	}
	return nil
}
