package bolt

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"sort"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/core/store/table/rowkey"
)

const (
	bucketHeaderSize = 16 // the root page, or 0 if the page follows inline, and a sequence number
	pageSizeMin      = 4 << 10
	pageSizeMax      = 64 << 10
	// nodeBytesMax bounds the memory that a corrupt page header can claim. bbolt splits a large node if it has
	// more than four records.
	nodeBytesMax = 5 * kv.ValueMax
	// cachedBytesMax is the size of the pages that a salvageTree keeps in memory.
	cachedBytesMax = 2 << 20
	// inlinePage stands for the page of a bucket that is too small to have one of its own.
	inlinePage = 0
)

// allKeys covers every key that a store can hold.
var allKeys = rowkey.Range{Hi: bytes.Repeat([]byte{0xff}, kv.KeyMax+1)}

// treeNode is a parsed branch or leaf page, including its overflow pages.
type treeNode struct {
	records  []overlay.Write // a branch has only keys
	children []uint64        // nil for a leaf
	intact   bool            // no element had to be skipped
}

// recordsFrom returns the records of a leaf whose keys are not less than key.
func (n treeNode) recordsFrom(key []byte) []overlay.Write {
	at := sort.Search(len(n.records), func(i int) bool { return bytes.Compare(n.records[i].Key, key) >= 0 })
	return n.records[at:]
}

// orphanLeaf is a leaf that is not an intact part of the tree. It may be current, or may have been freed long ago.
type orphanLeaf struct {
	id          uint64
	first, last string
	maxLast     string // the highest last key in its subtree of the interval tree
}

// salvageTree reads the records of a bbolt file without bbolt, which trusts every page. It does not map the file,
// so a bad sector is an error like any other damage.
type salvageTree struct {
	file           io.ReaderAt
	size, pageSize int64
	position       *logPosition // nil if it is lost
	root           *uint64      // of the records; nil if it is lost or possibly outdated
	inline         []byte       // the content of inlinePage

	leaves  []uint64       // the intact leaves of the tree, in key order
	gaps    []rowkey.Range // the ranges between intact leaves in which pages are damaged, sorted
	orphans []orphanLeaf   // those that overlap a gap; an implicit interval tree, sorted by first key

	failed      map[uint64]bool // pages that became unreadable after they were indexed
	cache       map[uint64]treeNode
	cachedBytes int
}

func newSalvageTree(file io.ReaderAt, size int64) *salvageTree {
	t := &salvageTree{file: file, size: size, failed: map[uint64]bool{}, cache: map[uint64]treeNode{}}
	t.findPageSize()
	t.findBuckets()
	t.buildIndex()
	return t
}

// readBytes returns a part of the file. Unreadable bytes are zeros, which the checksums detect.
func (t *salvageTree) readBytes(offset, n int64) []byte {
	b := make([]byte, n)
	read, _ := t.file.ReadAt(b, offset)
	clear(b[read:])
	return b
}

// readMeta returns the meta page at an offset, or nil if there is no valid one.
func (t *salvageTree) readMeta(offset int64) []byte {
	p := pageFile{meta: t.readBytes(offset, metaChecksumAt+8)}
	if native.Uint64(p.meta[metaChecksumAt:]) != p.metaChecksum() {
		return nil
	}
	return p.meta
}

// findPageSize determines the page size of the machine that wrote the file. The meta pages may be lost, so it takes
// the size at which most of a sample of pages start with their own number.
func (t *salvageTree) findPageSize() {
	const samples = 64
	best := -1
	for size := int64(pageSizeMin); size <= pageSizeMax; size *= 2 {
		matches := 0
		for id := int64(1); id < t.size/size; id += 1 + min(id/8, t.size/size/samples) {
			if native.Uint64(t.readBytes(id*size, 8)) == uint64(id) {
				matches++
			}
		}
		if matches > best {
			best, t.pageSize = matches, size
		}
	}
}

// findBuckets sets the root and the log position. It needs both meta pages, because a damaged one may have been the
// newer.
func (t *salvageTree) findBuckets() {
	meta, other := t.readMeta(0), t.readMeta(t.pageSize)
	if meta == nil || other == nil {
		return
	}
	if native.Uint64(other[metaTxAt:]) > native.Uint64(meta[metaTxAt:]) {
		meta = other
	}

	for _, b := range parseNode(t.readPages(native.Uint64(meta[metaRootAt:]))).records {
		switch {
		case len(b.Value) < bucketHeaderSize:
		case bytes.Equal(b.Key, bucketName):
			t.root, t.inline = new(native.Uint64(b.Value)), b.Value[bucketHeaderSize:]
		case bytes.Equal(b.Key, positionBucket):
			for _, r := range parseNode(b.Value[bucketHeaderSize:]).records {
				if bytes.Equal(r.Key, positionBucket) && len(r.Value) == 16 {
					t.position = &logPosition{binary.BigEndian.Uint64(r.Value), binary.BigEndian.Uint64(r.Value[8:])}
				}
			}
		}
	}
}

// readPages returns a page together with its overflow pages, or nil if its header is invalid.
func (t *salvageTree) readPages(id uint64) []byte {
	if id == inlinePage {
		return t.inline
	}
	if id >= uint64(t.size/t.pageSize) || t.failed[id] {
		return nil
	}
	offset := int64(id) * t.pageSize
	page := t.readBytes(offset, t.pageSize)
	if native.Uint64(page) != id {
		return nil
	}
	if overflow := int64(native.Uint32(page[pageOverflowAt:])); overflow > 0 {
		return t.readBytes(offset, min((1+overflow)*t.pageSize, t.size-offset, nodeBytesMax))
	}
	return page
}

// parseNode returns the elements of a page that lie within its bounds. A branch element is the offset and length of
// its key, and the child. A leaf element is flags, the offset and length of its key, and the length of the value.
func parseNode(page []byte) (n treeNode) {
	if len(page) < pageHeaderSize {
		return n
	}
	flags, count := native.Uint16(page[pageFlagsAt:]), int(native.Uint16(page[pageCountAt:]))
	end := pageHeaderSize + count*branchElementSize
	isNode := flags == branchPage || flags == leafPage
	if !isNode || end > len(page) {
		return n
	}

	n.records, n.intact = make([]overlay.Write, 0, count), count > 0 || len(page) == pageHeaderSize
	for i := range count {
		offset, keyLen, valueLen := rawNode(page).locate(i)
		start := pageHeaderSize + i*branchElementSize + offset

		// The first key follows the last element, which confirms the count. If it does not, the element itself may
		// still be right, which the checksum of its key decides.
		if i == 0 && start != end {
			n.intact = false
		}
		if keyLen == 0 || keyLen > kv.KeyMax || start+keyLen+valueLen > len(page) {
			n.intact = false
			continue
		}
		n.records = append(n.records, overlay.Write{
			Key:   slices.Clip(page[start:][:keyLen]),
			Value: page[start+keyLen:][:valueLen],
		})
		if flags == branchPage {
			n.children = append(n.children, rawNode(page).child(i))
		}
	}
	return n
}

// readNode returns a node of the records bucket. A leaf has only the records whose keys are verified and in order.
func (t *salvageTree) readNode(id uint64) treeNode {
	if n, ok := t.cache[id]; ok {
		return n
	}
	page := t.readPages(id)
	n := parseNode(page)
	if n.children == nil {
		verified, previous := n.records[:0], []byte(nil)
		for _, r := range n.records {
			key, _, err := keysum.RepairKey(r.Key, r.Value)
			isVerified := err == nil && bytes.Compare(previous, key) < 0
			if !isVerified {
				n.intact = false
				continue
			}
			verified, previous = append(verified, overlay.Write{Key: key, Value: r.Value[keysum.Size:]}), key
		}
		n.records = verified
	}

	if t.cachedBytes > cachedBytesMax {
		clear(t.cache)
		t.cachedBytes = 0
	}
	t.cache[id], t.cachedBytes = n, t.cachedBytes+max(len(page), pageSizeMin)
	return n
}

// buildIndex walks the tree to find its intact leaves and the gaps between them. The keys in branch pages have no
// checksums, so they only confirm the links, and neither direct a search nor delimit a gap.
func (t *salvageTree) buildIndex() {
	t.leaves = nil
	t.gaps = nil
	t.orphans = nil
	inTree := make([]bool, t.size/t.pageSize+1)
	var after []byte // the lowest key after the last intact leaf
	inGap := t.root == nil

	var visit func(id uint64, firstKey []byte)
	visit = func(id uint64, firstKey []byte) {
		n := t.readNode(id)
		if n.intact && len(n.records) == 0 && firstKey == nil {
			return // an empty store
		}
		if !n.intact || len(n.records) == 0 || inTree[id] {
			inGap = true
			return
		}
		isOutOfOrder := bytes.Compare(n.records[0].Key, after) < 0
		contradictsParent := firstKey != nil && !bytes.Equal(firstKey, n.records[0].Key)
		if isOutOfOrder || contradictsParent {
			inGap = true
			return
		}
		inTree[id] = true
		for i, child := range n.children {
			visit(child, n.records[i].Key)
		}
		if n.children == nil {
			if inGap {
				t.gaps = append(t.gaps, rowkey.Range{Lo: after, Hi: bytes.Clone(n.records[0].Key)})
			}
			t.leaves, inGap = append(t.leaves, id), false
			after = append(bytes.Clone(n.records[len(n.records)-1].Key), 0)
		}
	}
	if t.root != nil {
		visit(*t.root, nil)
	}
	if inGap {
		t.gaps = append(t.gaps, rowkey.Range{Lo: after, Hi: allKeys.Hi})
	}
	if t.gaps != nil {
		t.findOrphans(inTree)
	}
}

// findOrphans indexes the leaves outside the tree that may have records in a gap.
func (t *salvageTree) findOrphans(inTree []bool) {
	for id, skip := range inTree {
		if skip {
			continue
		}
		if n := t.readNode(uint64(id)); n.children == nil && len(n.records) > 0 {
			if first, last := n.records[0].Key, n.records[len(n.records)-1].Key; t.overlapsGap(first, last) {
				t.orphans = append(t.orphans, orphanLeaf{id: uint64(id), first: string(first), last: string(last)})
			}
		}
	}
	sort.Slice(t.orphans, func(i, j int) bool { return t.orphans[i].first < t.orphans[j].first })
	computeMaxLast(t.orphans)
}

// computeMaxLast turns sorted leaves into an interval tree, in which the middle of each slice is the parent of its
// two halves.
func computeMaxLast(leaves []orphanLeaf) string {
	if len(leaves) == 0 {
		return ""
	}
	mid := len(leaves) / 2
	leaves[mid].maxLast = max(leaves[mid].last, computeMaxLast(leaves[:mid]), computeMaxLast(leaves[mid+1:]))
	return leaves[mid].maxLast
}

// overlapsGap reports whether any key from first to last is in a gap.
func (t *salvageTree) overlapsGap(first, last []byte) bool {
	i := sort.Search(len(t.gaps), func(i int) bool { return bytes.Compare(first, t.gaps[i].Hi) < 0 })
	return i < len(t.gaps) && bytes.Compare(t.gaps[i].Lo, last) <= 0
}

// seekIntact returns the first record of an intact leaf whose key is not less than key, or the zero Write.
func (t *salvageTree) seekIntact(key []byte) (found overlay.Write) {
	for lo, hi := 0, len(t.leaves); lo < hi; {
		mid := (lo + hi) / 2
		n := t.readNode(t.leaves[mid])
		switch {
		case !n.intact: // the disk is deteriorating
			t.failed[t.leaves[mid]] = true
			t.buildIndex()
			return t.seekIntact(key)
		case bytes.Compare(n.records[len(n.records)-1].Key, key) < 0:
			lo = mid + 1
		case bytes.Compare(n.records[0].Key, key) > 0:
			found, hi = n.records[0], mid
		default:
			return n.recordsFrom(key)[0]
		}
	}
	return found
}

// seekOrphans calls f with the first record at or after key of each leaf that spans key, and of the next leaf. It
// reports whether it has reached that leaf.
func (t *salvageTree) seekOrphans(leaves []orphanLeaf, key []byte, f func(overlay.Write)) (done bool) {
	mid := len(leaves) / 2
	if len(leaves) == 0 || leaves[mid].maxLast < string(key) {
		return false
	}
	if t.seekOrphans(leaves[:mid], key, f) {
		return true
	}
	if leaf := leaves[mid]; leaf.last >= string(key) {
		if rest := t.readNode(leaf.id).recordsFrom(key); len(rest) > 0 {
			f(rest[0])
			done = leaf.first > string(key)
		}
	}
	return done || t.seekOrphans(leaves[mid+1:], key, f)
}
