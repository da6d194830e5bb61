package bolt

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/prod/internal/storage/warmup"
)

// bbolt moves a page whenever it changes, so the leaves of a store that has been in use are scattered over its file.
// A cursor then costs a hard disk one seek per leaf. This file reads a tree in the order of the file instead.

const (
	// walkMemoryMax limits the memory for the pages of one level that a walk has yet to read, in bytes. That suffices
	// for the leaves of ten million blocks. A larger tree takes several sweeps of the file.
	walkMemoryMax = 80 << 20
	// A walk requests as many pages at once as cost the disk the time of requestBytesMax, because other reads wait
	// behind them. A seek takes about as long as the transfer of seekBytes.
	requestBytesMax, seekBytes = 8 << 20, 1 << 20
	// gapPagesMax is the longest gap that a walk of the whole tree reads through. That saves requests, and includes
	// the overflow pages of a node, which are not known in advance.
	gapPagesMax = 8
)

// treeFile reads the pages of a read transaction without the memory map. The file may have a writer.
type treeFile struct {
	*os.File
	tx       *bbolt.Tx
	pageSize int64

	interrupt func() error        // see Options.Interrupt
	yield     func(time.Duration) // see Options.Yield
}

func newTreeFile(f *os.File, tx *bbolt.Tx) treeFile {
	return treeFile{File: f, tx: tx, pageSize: int64(tx.DB().Info().PageSize)}
}

func (t treeFile) pageCount() uint64 { return uint64(t.tx.Size() / t.pageSize) }

func (t treeFile) checkInterrupt() error {
	if t.interrupt == nil {
		return nil
	}
	return t.interrupt()
}

func (t treeFile) readPage(b []byte, id uint64) error {
	_, err := t.ReadAt(b, int64(id)*t.pageSize)
	if errors.Is(err, io.EOF) {
		return newDamageError(fmt.Sprintf("the file ends before page %d", id))
	}
	return err
}

// listRoots returns the page that lists the buckets, and the root pages of the buckets.
func (t treeFile) listRoots() ([]uint64, error) {
	roots := []uint64{uint64(t.tx.Cursor().Bucket().Root())}
	err := t.tx.ForEach(func(_ []byte, b *bbolt.Bucket) error { // the store has no nested buckets
		if root := uint64(b.Root()); root != 0 { // a small bucket has no page of its own
			roots = append(roots, root)
		}
		return nil
	})
	return roots, err
}

// rawNode is a branch or leaf page. Only entry needs its overflow pages too.
type rawNode []byte

func (n rawNode) isLeaf() bool { return native.Uint16(n[pageFlagsAt:]) == leafPage }
func (n rawNode) count() int   { return int(native.Uint16(n[pageCountAt:])) }

// span returns the number of pages, including the first.
func (n rawNode) span() uint64 { return 1 + uint64(native.Uint32(n[pageOverflowAt:])) }

func (n rawNode) element(i int) []byte { return n[pageHeaderSize+i*branchElementSize:] }
func (n rawNode) child(i int) uint64   { return native.Uint64(n.element(i)[branchChildAt:]) }

// locate returns the offset of an element's key from the element, and the sizes of the key and the value.
func (n rawNode) locate(i int) (offset, keySize, valueSize int) {
	e := n.element(i)
	if n.isLeaf() {
		return int(native.Uint32(e[4:])), int(native.Uint32(e[8:])), int(native.Uint32(e[12:]))
	}
	return int(native.Uint32(e)), int(native.Uint32(e[4:])), 0
}

// entry returns the key and the value of an element. As with a cursor, the value of a nested bucket is nil.
func (n rawNode) entry(i int) (key, value []byte) {
	offset, keySize, valueSize := n.locate(i)
	data := n.element(i)[offset:]
	if isBucket := native.Uint32(n.element(i))&1 != 0; !n.isLeaf() || isBucket {
		return data[:keySize:keySize], nil
	}
	return data[:keySize:keySize], data[keySize:][:valueSize:valueSize]
}

func (n rawNode) key(i int) []byte {
	key, _ := n.entry(i)
	return key
}

// isCountConfirmed reports whether the first key follows the last element. If not, too low a count hides elements.
func (n rawNode) isCountConfirmed() bool {
	offset, _, _ := n.locate(0)
	return n.count() > 0 && offset == n.count()*branchElementSize
}

// checkHeader verifies the first page of a node.
func (t treeFile) checkHeader(n rawNode, id uint64) error {
	isNode := n.isLeaf() || native.Uint16(n[pageFlagsAt:]) == branchPage
	if native.Uint64(n) != id || !isNode || id+n.span() > t.pageCount() {
		return newDamageError(fmt.Sprintf("page %d has an invalid header", id))
	}

	// Elements of both kinds have the same size, and bbolt splits a node long before they alone fill a page. If a
	// branch hid elements, pages that are in use would be taken as free.
	hidesChildren := !n.isLeaf() && !n.isCountConfirmed()
	if pageHeaderSize+n.count()*branchElementSize > int(t.pageSize) || hidesChildren {
		return newDamageError(fmt.Sprintf("page %d has a wrong number of elements", id))
	}
	return nil
}

// readHeader reads and verifies the first page of a node. It reuses the memory of buf, which may be nil.
func (t treeFile) readHeader(buf rawNode, id uint64) (rawNode, error) {
	if id >= t.pageCount() {
		return nil, newDamageError(fmt.Sprintf("page %d is out of bounds", id))
	}
	n := slices.Grow(buf[:0], int(t.pageSize))[:t.pageSize]
	if err := t.readPage(n, id); err != nil {
		return nil, err
	}
	return n, t.checkHeader(n, id)
}

// readNode is like readHeader, but also reads all keys and values, and verifies that the keys lie inside the node.
//
// A value may extend beyond the node, as it may for a cursor. A wrong length then costs one row, which fails its
// checksum and is repaired, instead of the whole store.
func (t treeFile) readNode(buf rawNode, id uint64) (rawNode, error) {
	n, err := t.readHeader(buf, id)
	if err != nil {
		return nil, err
	}

	size, nodeBytes := len(n), int64(n.span())*t.pageSize
	for i := range n.count() {
		offset, keySize, valueSize := n.locate(i)
		keyEnd := pageHeaderSize + i*branchElementSize + offset + keySize
		size = max(size, keyEnd+valueSize)
		isKeyValid := keySize > 0 && keySize <= kv.KeyMax && int64(keyEnd) <= nodeBytes
		if !isKeyValid || int64(size) > nodeBytes+kv.ValueMax {
			return nil, newDamageError(fmt.Sprintf("element %d of page %d is out of bounds", i, id))
		}
	}
	if size > len(n) {
		n = slices.Grow(n, size-len(n))[:size]
		err = t.readPage(n[t.pageSize:], id+1)
	}
	return n, err
}

// usedPages records for each page of a file whether a tree has it.
type usedPages []bool

func (t treeFile) newUsedPages() usedPages {
	used := make(usedPages, t.pageCount())
	used[0], used[1] = true, true // the meta pages
	return used
}

// claim marks the pages of a node. It fails if one is marked already, which also keeps a walk from running in circles.
func (u usedPages) claim(id, span uint64) error {
	for i := id; i < id+span; i++ {
		if u[i] {
			return newDamageError(fmt.Sprintf("page %d is used twice", i))
		}
		u[i] = true
	}
	return nil
}

// errEmptyNode returns the error for a node without elements, which only a root may be. bbolt reads past any other
// empty leaf, but a write to one would leave a link to the freed page in its parent.
func errEmptyNode(id uint64) error {
	return newDamageError(fmt.Sprintf("page %d has lost its elements", id))
}

// keyRange is the half-open range [start, end). An empty end means no upper bound.
type keyRange struct{ start, end []byte }

func (r keyRange) endsAfter(key []byte) bool { return len(r.end) == 0 || bytes.Compare(key, r.end) < 0 }

func (r keyRange) contains(key []byte) bool {
	return bytes.Compare(r.start, key) <= 0 && r.endsAfter(key)
}

// treeLevel holds nodes that a walk has yet to read, with the key ranges that their parents assign to them. There can
// be a million, so the bounds are packed: one slice per parent, in which each key follows its length.
type treeLevel struct {
	nodes  []pendingNode
	bounds [][]byte
	size   int // in bytes
}

type pendingNode struct {
	id             uint64
	parent, offset uint32 // where its two bounds are
}

func appendBound(packed, key []byte) []byte {
	return append(native.AppendUint16(packed, uint16(len(key))), key...)
}

func (l *treeLevel) rangeOf(n pendingNode) keyRange {
	packed := l.bounds[n.parent][n.offset:]
	start := packed[2:][:native.Uint16(packed)]
	packed = packed[2+len(start):]
	return keyRange{start, packed[2:][:native.Uint16(packed)]}
}

// treeWalk reads trees level by level, and each level in file order.
//
// It verifies the order of the keys although it never sees two leaves in sequence: if the keys of every node ascend,
// and lie within the range that its parent assigns to it, then all keys ascend and every search ends in the right leaf.
type treeWalk struct {
	treeFile
	// selects, unless nil, restricts the walk to the subtrees for whose ranges it returns true.
	selects func(keyRange) bool
	// visitLeaf, unless nil, is called for each leaf. Its arguments are valid until it returns.
	visitLeaf func(rawNode, keyRange) error
	// onProgress, unless nil, is told which fraction of a level has been read.
	onProgress func(depth int, fraction float64)
	// evicts removes the pages from the page cache after use, so that they do not displace more useful ones.
	evicts    bool
	memoryMax int

	used   usedPages
	node   rawNode // a buffer
	packed []byte  // a buffer
	// misplaced reports the first key that is out of order. The walk continues, because the cause may be a flipped bit,
	// which visitLeaf can recognize and Open can correct.
	misplaced error
}

func (t treeFile) newWalk() *treeWalk {
	return &treeWalk{treeFile: t, used: t.newUsedPages(), memoryMax: walkMemoryMax}
}

// run walks one tree. The trees of several calls must share no page.
//
// Errors: ErrDamaged; errors of visitLeaf, interrupt and the file system.
func (w *treeWalk) run(root uint64) error {
	unbounded := appendBound(appendBound(nil, nil), nil)
	if err := w.readLevel(&treeLevel{nodes: []pendingNode{{id: root}}, bounds: [][]byte{unbounded}}, 0); err != nil {
		return err
	}
	return w.misplaced
}

// readLevel reads the given nodes, and everything below them.
func (w *treeWalk) readLevel(level *treeLevel, depth int) error {
	slices.SortFunc(level.nodes, func(a, b pendingNode) int { return cmp.Compare(a.id, b.id) })
	children := &treeLevel{}
	for rest := level.nodes; len(rest) > 0; {
		if err := w.checkInterrupt(); err != nil {
			return err
		}
		began := time.Now()
		batch := w.requestBatch(rest)
		rest = rest[len(batch):]
		for _, pending := range batch {
			if err := w.visitNode(pending.id, level.rangeOf(pending), depth, children); err != nil {
				return err
			}
		}
		if w.evicts {
			w.forEachExtent(batch, warmup.Evict)
		}
		if w.yield != nil {
			w.yield(time.Since(began))
		}
		if w.onProgress != nil {
			w.onProgress(depth, 1-float64(len(rest))/float64(len(level.nodes)))
		}

		if len(rest) == 0 || children.size >= w.memoryMax {
			if err := w.readLevel(children, depth+1); err != nil {
				return err
			}
			children = &treeLevel{}
		}
	}
	return nil
}

// requestBatch asks the kernel to read the first few of some sorted nodes, and returns those.
func (w *treeWalk) requestBatch(nodes []pendingNode) []pendingNode {
	n := 1
	for cost := int64(0); n < len(nodes) && cost < requestBytesMax; n++ {
		cost += int64(min(nodes[n].id-nodes[n-1].id, uint64(seekBytes/w.pageSize))) * w.pageSize
	}
	w.forEachExtent(nodes[:n], warmup.Request)
	return nodes[:n]
}

// forEachExtent calls f for the contiguous parts of the file that hold some sorted nodes.
func (w *treeWalk) forEachExtent(nodes []pendingNode, f func(file *os.File, offset, length int64)) {
	step := uint64(1)
	if w.selects == nil {
		step += gapPagesMax
	}
	for len(nodes) > 0 && nodes[0].id < w.pageCount() {
		n := 1
		for n < len(nodes) && nodes[n].id-nodes[n-1].id <= step {
			n++
		}
		f(w.File, int64(nodes[0].id)*w.pageSize, int64(nodes[n-1].id-nodes[0].id+step)*w.pageSize)
		nodes = nodes[n:]
	}
}

func (w *treeWalk) visitNode(id uint64, assigned keyRange, depth int, children *treeLevel) error {
	n, err := w.readNode(w.node, id)
	if err != nil {
		return err
	}
	w.node = n
	if err := w.used.claim(id, n.span()); err != nil {
		return err
	}
	if n.count() == 0 {
		if depth > 0 {
			return errEmptyNode(id)
		}
		return nil
	}

	if w.misplaced == nil && !n.isOrderedWithin(assigned) {
		w.misplaced = newDamageError(fmt.Sprintf("the keys of page %d are out of order", id))
	}
	if !n.isLeaf() {
		w.addChildren(n, assigned, children)
	} else if w.visitLeaf != nil {
		return w.visitLeaf(n, assigned)
	}
	return nil
}

// isOrderedWithin reports whether the keys of a node that is not empty ascend, and lie in a range.
func (n rawNode) isOrderedWithin(r keyRange) bool {
	previous := n.key(0)
	for i := 1; i < n.count(); i++ {
		key := n.key(i)
		if bytes.Compare(previous, key) >= 0 {
			return false
		}
		previous = key
	}
	return r.contains(n.key(0)) && r.contains(previous)
}

// addChildren adds the selected children of a branch to a level.
func (w *treeWalk) addChildren(branch rawNode, assigned keyRange, level *treeLevel) {
	const pendingNodeSize = 16
	packed, followsSelected := w.packed[:0], false
	for i := range branch.count() {
		r := keyRange{branch.key(i), assigned.end}
		if i+1 < branch.count() {
			r.end = branch.key(i + 1)
		}
		if w.selects != nil && !w.selects(r) {
			followsSelected = false
			continue
		}

		if !followsSelected { // otherwise the end of the previous child is the start of this one
			packed = appendBound(packed, r.start)
		}
		level.nodes = append(level.nodes, pendingNode{
			id:     branch.child(i),
			parent: uint32(len(level.bounds)),
			offset: uint32(len(packed) - 2 - len(r.start)),
		})
		level.size += pendingNodeSize
		packed, followsSelected = appendBound(packed, r.end), true
	}
	level.bounds = append(level.bounds, bytes.Clone(packed))
	level.size += len(packed)
	w.packed = packed
}
