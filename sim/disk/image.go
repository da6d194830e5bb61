package disk

import (
	"cmp"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/tidwall/btree"

	"granary/core/store/block"
)

// PageSize is the unit of torn writes and of used space, in bytes.
const PageSize = 4096

// Image is the persistent state of a simulated disk. Its exported fields may be changed at any time and take
// effect at the next I/O step, including steps of calls in progress. It is not safe for concurrent use,
// except by the tasks of a single scheduler.
type Image struct {
	// Timing is the latency model. With the zero value, each I/O step takes a nanosecond.
	Timing Timing
	// Slow multiplies every duration; 0 means 1.
	Slow int64
	// Capacity is the size in bytes; 0 means 1 TiB.
	Capacity int64
	// Withheld, if not nil, returns the bytes of Capacity that blocks may not use, such as a reserve and the metadata.
	Withheld func() int64
	// Dead makes every call fail with ErrDisk.
	Dead bool
	// Unmounted makes every call for blocks fail with ErrDiskAbsent.
	Unmounted bool
	// FailsReads makes the Read of every file fail with ErrReadFailed, as a loose cable does. It damages nothing.
	FailsReads bool
	// Hung blocks every call, and Frozen every Write and Remove. The calls continue within HangInterval of the end.
	Hung, Frozen bool
	// ReadOnly makes Write and Remove fail with ErrDiskReadOnly, unless they have already changed the directory.
	ReadOnly bool
	// NoSync turns syncs into no-ops, like fsync = false or a disk that ignores flush commands.
	NoSync bool
	// MisdirectNext is the number of upcoming writes that will each put one page into the wrong file.
	MisdirectNext int
	// Interrupt, if not nil, is called once, by the next Write, between its rename and its directory sync. It
	// is a hook for cutting the power at the worst moment.
	Interrupt func()
	// OnChange, if not nil, is called whenever a Write or Remove has become visible, and when a Write is
	// misdirected. It must not block.
	OnChange func(block.Hash)
	// OnDiscard, if not nil, is called after a Write has replaced a file, or a Remove has deleted one, with the
	// previous content. It is not called for a file with a bad sector. It must not block.
	OnDiscard func(h block.Hash, old []byte)

	files    *btree.BTreeG[*dirEntry]
	dirty    [256][]*dirEntry // files with unsynced changes, by directory, oldest change first
	changes  uint64           // renames and removals so far
	used     int64            // bytes of visible and temporary files, in whole pages
	failSync int              // countdown to the sync that fails (1: the next sync); 0 if disabled
	boots    int

	defersErasure bool
	unerased      int64 // the part of used that belongs to removed and replaced files
}

// inode is the content of one file. data is never changed in place, so files may share it.
type inode struct {
	data      []byte
	written   uint64 // the sequence number of the rename that made it visible
	synced    bool
	badSector bool // has a sector that cannot be read
}

// dirEntry is a directory entry. It stays in Image.files while it has a cached inode, a durable inode or pending
// changes.
type dirEntry struct {
	hash    block.Hash
	cached  *inode      // visible content; nil: no file
	durable *inode      // content after a power cut that loses every pending change
	pending []dirChange // changes since the last directory sync, oldest first; the last one produced cached
}

// dirChange is a rename onto a file or, if to is nil, the file's removal.
type dirChange struct {
	seq uint64
	to  *inode
}

// NewImage returns an empty disk.
func NewImage() *Image {
	less := func(a, b *dirEntry) bool { return a.hash.Compare(b.hash) < 0 }
	return &Image{files: btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})}
}

// CopyDurable returns an independent disk with the durable files of i, like a backup taken at this moment. Faults
// are not copied.
func (i *Image) CopyDurable() *Image {
	c := NewImage()
	c.Timing = i.Timing
	c.Capacity = i.Capacity
	c.NoSync = i.NoSync
	c.changes = i.changes
	i.files.Scan(func(f *dirEntry) bool {
		if f.durable != nil {
			n := *f.durable
			c.files.Set(&dirEntry{hash: f.hash, cached: &n, durable: &n})
			c.used += allocatedBytes(len(n.data))
		}
		return true
	})
	return c
}

// Restore replaces all files with the durable files of from. Timing, capacity and injected faults are
// unchanged. The node that used the image must be dead.
func (i *Image) Restore(from *Image) {
	c := from.CopyDurable()
	i.files = c.files
	i.dirty = c.dirty
	i.used = c.used
	i.unerased = 0
	i.changes = max(i.changes, c.changes)
}

func (i *Image) findFile(h block.Hash) *dirEntry {
	f, _ := i.files.Get(&dirEntry{hash: h})
	return f
}

// lookupInode returns the visible content of the file named h, or nil.
func (i *Image) lookupInode(h block.Hash) *inode {
	if f := i.findFile(h); f != nil {
		return f.cached
	}
	return nil
}

// setCachedInode points the name h at an inode, in the page cache only. A nil inode removes the file.
func (i *Image) setCachedInode(h block.Hash, to *inode) {
	f := i.findFile(h)
	if f == nil {
		f = &dirEntry{hash: h}
		i.files.Set(f)
	}
	if len(f.pending) == 0 {
		i.dirty[h[0]] = append(i.dirty[h[0]], f)
	}
	if f.cached != nil && i.defersErasure {
		i.unerased += allocatedBytes(len(f.cached.data))
	} else if f.cached != nil {
		i.used -= allocatedBytes(len(f.cached.data))
	}
	old := f.cached
	i.changes++
	if to != nil {
		to.written = i.changes
	}
	f.cached = to
	f.pending = append(f.pending, dirChange{i.changes, to})
	if i.OnChange != nil {
		i.OnChange(h)
	}
	if i.OnDiscard != nil && old != nil && !old.badSector {
		i.OnDiscard(h, old.data)
	}
}

// syncDir makes a directory's changes durable up to sequence number upTo.
func (i *Image) syncDir(dir byte, upTo uint64) {
	remaining := i.dirty[dir][:0]
	for _, f := range i.dirty[dir] {
		n := 0
		for n < len(f.pending) && f.pending[n].seq <= upTo {
			f.durable = f.pending[n].to
			n++
		}
		f.pending = f.pending[n:]
		if len(f.pending) > 0 {
			remaining = append(remaining, f)
		} else {
			f.pending = nil
			i.dropIfUnused(f)
		}
	}
	clear(i.dirty[dir][len(remaining):])
	i.dirty[dir] = remaining
}

func (i *Image) dropIfUnused(f *dirEntry) {
	if f.cached == nil && f.durable == nil && len(f.pending) == 0 {
		i.files.Delete(f)
	}
}

// PowerCutDamage summarizes the damage done by a power cut.
type PowerCutDamage struct {
	Changes int // renames and removals undone
	Torn    int // unsynced files that were torn
}

// PowerCut discards a random part, drawn from r, of the data that is not durable. The node that used the
// image must be dead.
func (i *Image) PowerCut(r *rand.Rand) PowerCutDamage {
	var loss PowerCutDamage
	for dir := range i.dirty {
		for _, f := range i.dirty[dir] {
			kept := r.IntN(len(f.pending) + 1)
			loss.Changes += len(f.pending) - kept
			if kept > 0 {
				f.durable = f.pending[kept-1].to
			}
			f.cached, f.pending = f.durable, nil
			i.dropIfUnused(f)
		}
		i.dirty[dir] = nil
	}
	i.files.Scan(func(f *dirEntry) bool {
		if !f.cached.synced {
			f.cached.data, f.cached.synced = tearContent(r, f.cached.data), true
			loss.Torn++
		}
		return true
	})
	i.recomputeUsed()
	return loss
}

// tearContent returns the content of an unsynced file after a power cut: possibly truncated, with random
// pages zeroed or garbled.
func tearContent(r *rand.Rand, data []byte) []byte {
	torn := append([]byte(nil), data...)
	if r.IntN(4) == 0 {
		torn = torn[:r.IntN(len(torn)+1)]
	}
	for at := 0; at < len(torn); at += PageSize {
		page := torn[at:min(at+PageSize, len(torn))]
		switch r.IntN(4) {
		case 0:
			clear(page)
		case 1:
			for i := range page {
				page[i] = byte(r.Uint32())
			}
		}
	}
	return torn
}

// recomputeUsed sets used to the space occupied by the visible files, and by those whose erasure is deferred.
func (i *Image) recomputeUsed() {
	i.used = i.unerased
	i.files.Scan(func(f *dirEntry) bool {
		if f.cached != nil {
			i.used += allocatedBytes(len(f.cached.data))
		}
		return true
	})
}

// allocatedBytes returns the disk space of an n-byte file: whole pages, and at least one.
func allocatedBytes(n int) int64 { return int64(max(1, (n+PageSize-1)/PageSize)) * PageSize }

func (i *Image) capacityBytes() int64 {
	if i.Capacity == 0 {
		return 1 << 40
	}
	return i.Capacity
}

// freeBytes returns the space that is left for blocks. It may be negative.
func (i *Image) freeBytes() int64 {
	if i.Withheld == nil {
		return i.capacityBytes() - i.used
	}
	return i.capacityBytes() - i.used - i.Withheld()
}

// UsedBytes returns the number of used bytes.
func (i *Image) UsedBytes() int64 { return i.used }

// Files lists the visible files, in ascending order.
func (i *Image) Files() []block.Hash { return i.FilesInShards(0, 0xff) }

// Peek returns the content of the file named h, or nil, bypassing latency and read errors. The caller must
// not modify the result.
func (i *Image) Peek(h block.Hash) []byte {
	if n := i.lookupInode(h); n != nil {
		return n.data[:len(n.data):len(n.data)]
	}
	return nil
}

// FilesInShards is like Files for an inclusive range of shards.
func (i *Image) FilesInShards(firstShard, lastShard byte) []block.Hash {
	var page []block.Hash
	i.files.Ascend(&dirEntry{hash: block.Hash{firstShard}}, func(f *dirEntry) bool {
		if f.hash[0] > lastShard {
			return false
		}
		if f.cached != nil {
			page = append(page, f.hash)
		}
		return true
	})
	return page
}

// packOf returns the number of the pack for the change with the given sequence number. Each pack is twice as long as
// the previous one, so that a small disk has several, and a large one few.
func packOf(seq uint64) uint64 { return uint64(bits.Len64(seq)) }

// restOfPack returns the visible files that follow a position in its pack, in the order of writing, and the start of
// the previous pack. The zero position is the start of the newest pack, and follows the oldest.
func (i *Image) restOfPack(after block.Position) (page []block.Position, next block.Position) {
	pack := cmp.Or(after.Pack, packOf(i.changes), 1)
	i.files.Scan(func(f *dirEntry) bool {
		if n := f.cached; n != nil && packOf(n.written) == pack && int64(n.written) > after.Offset {
			page = append(page, block.Position{Pack: pack, Offset: int64(n.written), Hash: f.hash})
		}
		return true
	})
	slices.SortFunc(page, func(a, b block.Position) int { return cmp.Compare(a.Offset, b.Offset) })
	return page, block.Position{Pack: pack - 1}
}
