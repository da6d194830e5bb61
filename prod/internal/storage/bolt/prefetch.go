package bolt

import (
	"bytes"
	"context"
	"runtime/debug"
	"slices"
	"sync"

	"granary/core/lib/kv/overlay"
)

// Checkpoints and scans need their leaves in key order. If those are not cached, they are first read in file order,
// as many at a time as the page cache can hold. That is only a hint, so errors are left to the reads that follow.

const (
	// prefetchPagesMin is about the number of scattered pages from which sorting them begins to save seeks.
	prefetchPagesMin = 2048
	// depthMax exceeds the depth of any intact tree.
	depthMax = 64
)

// prefetchPages returns how many leaves to read at a time. The rest of the memory is for the branches, and for the
// pages that replace the leaves or follow them.
func (o Options) prefetchPages() int {
	return max(prefetchPagesMin, int(o.spareMemory()/4/treePageSize))
}

// recordsRoot returns the root page of the records, or 0 if they have none.
func (t treeFile) recordsRoot() uint64 { return uint64(t.tx.Bucket(bucketName).Root()) }

// findLeafDepth returns the number of levels of branches above the records, or 0 if that is unknown.
func (t treeFile) findLeafDepth() int {
	for depth, id := 0, t.recordsRoot(); depth < depthMax; depth++ {
		n, err := t.readHeader(nil, id)
		if err != nil {
			break
		}
		if n.isLeaf() {
			return depth
		}
		id = n.child(0)
	}
	return 0
}

// prefetch runs the walk over the records, and touches each leaf through bbolt's memory map. The kernel keeps mapped
// pages longer than those that a download or a snapshot reads once, and warmup.Evict leaves them alone.
func (w *treeWalk) prefetch(onLeaf func(rawNode, keyRange)) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCheck(&err)
	cursor := w.tx.Bucket(bucketName).Cursor()
	w.visitLeaf = func(leaf rawNode, assigned keyRange) error {
		if w.misplaced == nil {
			cursor.Seek(leaf.key(0))
			onLeaf(leaf, assigned)
		}
		return w.misplaced
	}
	return w.run(w.recordsRoot())
}

// hasWriteIn reports whether any of some sorted writes is in a range.
func hasWriteIn(writes []overlay.Write, r keyRange) bool {
	i, _ := slices.BinarySearchFunc(writes, r.start, compareWriteKey)
	return i < len(writes) && r.endsAfter(writes[i].Key)
}

func compareWriteKey(w overlay.Write, key []byte) int { return bytes.Compare(w.Key, key) }

// prefetchWrites reads the pages that sorted writes will search. onProgress receives the fraction that is done.
func (t treeFile) prefetchWrites(writes []overlay.Write, onProgress func(float64)) {
	leafDepth := t.findLeafDepth()
	if leafDepth == 0 {
		return
	}

	// There are three sweeps of similar length: the lowest branches, the leaves, and some of their neighbors.
	const sweeps = 3
	walk := t.newWalk()
	walk.selects = func(r keyRange) bool { return hasWriteIn(writes, r) }
	walk.onProgress = func(depth int, fraction float64) {
		onProgress(max(0, float64(depth-leafDepth+1)+fraction) / sweeps)
	}

	// A search that ends after the last key of a leaf continues in the next one, to verify the key that follows.
	var neighbors []overlay.Write
	err := walk.prefetch(func(leaf rawNode, assigned keyRange) {
		afterLast := append(leaf.key(leaf.count()-1), 0)
		if len(assigned.end) > 0 && hasWriteIn(writes, keyRange{afterLast, assigned.end}) {
			neighbors = append(neighbors, overlay.Write{Key: bytes.Clone(assigned.end)})
		}
	})
	if err != nil {
		return
	}

	slices.SortFunc(neighbors, func(a, b overlay.Write) int { return compareWriteKey(a, b.Key) })
	walk = t.newWalk()
	walk.selects = func(r keyRange) bool { return hasWriteIn(neighbors, r) }
	walk.onProgress = func(depth int, fraction float64) {
		onProgress((2 + max(0, float64(depth-leafDepth)+fraction)) / sweeps)
	}
	_ = walk.prefetch(func(rawNode, keyRange) {})
}

// findKeyAhead returns a key that is about the given number of leaves after start, or nil if the tree ends before. It
// reads neither leaves nor their parents, whose number of children it estimates from the length of the keys.
func (t treeFile) findKeyAhead(start []byte, leaves int) (found []byte) {
	var search func(id uint64, height int) (done bool)
	search = func(id uint64, height int) bool {
		n, err := t.readNode(nil, id)
		if err != nil || n.isLeaf() {
			return true
		}
		for i := range n.count() {
			switch {
			case i+1 < n.count() && bytes.Compare(n.key(i+1), start) <= 0:
			case leaves <= 0:
				found = n.key(i)
				return true
			case height <= 2:
				leaves -= max(2, int(t.pageSize)*2/3/(branchElementSize+len(n.key(i))))
			case search(n.child(i), height-1):
				return true
			}
		}
		return false
	}
	search(t.recordsRoot(), t.findLeafDepth())
	return found
}

const (
	// sampleRecords is the number of records after which a scan reports its position.
	sampleRecords = 128
	// A scan's first window has windowLeavesMin leaves, and each further one is windowGrowth times as large.
	windowLeavesMin, windowGrowth = 128, 8
	// A scan must report once for every leavesPerSample leaves of a window to get the next one. Unrelated scans that
	// happen to begin inside the window do not achieve that.
	leavesPerSample = 256
	// streamsMax is the number of scans that are followed at once.
	streamsMax = 16
)

// readahead recognizes long scans in key order, even if they consist of many short views, and reads the leaves ahead
// of them in the background. Like the kernel's readahead for files, it lets a window grow while the scan continues,
// so that the reads wasted at the end of a scan are in proportion to its length. It is safe for concurrent use.
type readahead struct {
	opts     Options
	withTree func(func(treeFile)) // provides the current tree, unless the store is closed
	ctx      context.Context
	cancel   context.CancelFunc
	tasks    sync.WaitGroup
	loadMu   sync.Mutex // two sweeps at once would seek between each other

	mu      sync.Mutex
	streams []*scanStream // the most recently used is last
}

// scanStream is the state of one scan.
type scanStream struct {
	ahead   keyRange // from the position of the scan to the end of its newest window
	middle  []byte   // of that window, where the next one is requested
	leaves  int      // the size of that window
	samples int      // reports since it was requested
}

func newReadahead(opts Options, withTree func(func(treeFile))) *readahead {
	ctx, cancel := context.WithCancel(context.Background())
	return &readahead{opts: opts, withTree: withTree, ctx: ctx, cancel: cancel}
}

// stop ends the background reads, and waits for them. r may be nil.
func (r *readahead) stop() {
	if r == nil {
		return
	}
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.tasks.Wait()
}

// notePosition reports that a scan has reached a key.
func (r *readahead) notePosition(key []byte) {
	if !r.mu.TryLock() { // a view must not wait for the reads of another
		return
	}
	defer r.mu.Unlock()
	if window, isDue := r.advance(bytes.Clone(key)); isDue && r.ctx.Err() == nil {
		r.tasks.Go(func() { r.load(window) })
	}
}

// advance moves a stream to key, and returns the window that should be read now, if any. The caller holds r.mu.
func (r *readahead) advance(key []byte) (window keyRange, isDue bool) {
	s := r.findStream(key)
	s.ahead.start = key
	s.samples++
	if len(s.ahead.end) == 0 || bytes.Compare(key, s.middle) < 0 || s.samples < s.leaves/leavesPerSample {
		return keyRange{}, false
	}

	window.start = s.ahead.end
	s.leaves, s.samples = max(windowLeavesMin, windowGrowth*s.leaves), 0
	if s.leaves > prefetchPagesMin {
		s.leaves = min(s.leaves, r.opts.prefetchPages())
	}
	r.withTree(func(t treeFile) {
		s.middle, window.end = t.findKeyAhead(window.start, s.leaves/2), t.findKeyAhead(window.start, s.leaves)
	})
	s.ahead.end = window.end

	// The first windows are not read. They would save few seeks, and most scans end within them.
	return window, s.leaves >= prefetchPagesMin
}

// findStream returns the stream that is closest behind a key, or a new one if no window has the key.
func (r *readahead) findStream(key []byte) (found *scanStream) {
	for _, s := range r.streams {
		if s.ahead.contains(key) && (found == nil || bytes.Compare(s.ahead.start, found.ahead.start) > 0) {
			found = s
		}
	}
	if found == nil {
		found = &scanStream{ahead: keyRange{key, key}}
	}
	r.streams = append(slices.DeleteFunc(r.streams, func(s *scanStream) bool { return s == found }), found)
	r.streams = slices.Delete(r.streams, 0, max(0, len(r.streams)-streamsMax))
	return found
}

func (r *readahead) load(window keyRange) {
	r.loadMu.Lock()
	defer r.loadMu.Unlock()
	r.withTree(func(t treeFile) {
		walk := t.newWalk()
		walk.interrupt, walk.yield = r.ctx.Err, r.opts.Yield
		walk.selects = func(sub keyRange) bool { return sub.endsAfter(window.start) && window.endsAfter(sub.start) }
		_ = walk.prefetch(func(rawNode, keyRange) {})
	})
}
