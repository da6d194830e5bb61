package bolt

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"math"
	"os"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// bbolt writes its whole freelist in every transaction, or not at all. The store omits a long freelist until
// Close, so after a crash it must be reconstructed. bbolt can do that, but it reads the file several times in
// random order, and a corrupt page makes it panic on a goroutine of its own, where nothing can recover. This
// file therefore reads bbolt's pages directly.
//
// Source: version 2 of the file format, in go.etcd.io/bbolt/internal/common. Numbers are in native byte order.

// freelistBytesMax is the size of the longest freelist that a checkpoint writes. It describes 32 MiB of pages.
const freelistBytesMax = 64 << 10

// freelistType chooses how bbolt keeps its free pages in memory. Both types have the same format in the file.
//
// The array hands out pages in ascending order, so a checkpoint sweeps the file once, whereas the hash map would cost
// a seek for most pages. But the array is shifted for every node that needs several pages. After a mass deletion in a
// large store that takes a third of a millisecond, which is worth paying only to save a seek.
func (o Options) freelistType() bbolt.FreelistType {
	if o.SlowDisk {
		return bbolt.FreelistArrayType
	}
	return bbolt.FreelistMapType
}

// limitFreelistWrites makes the next transaction of db omit the freelist if it is long.
func limitFreelistWrites(db *bbolt.DB) {
	stats := db.Stats()
	db.NoFreelistSync = 8*(stats.FreePageN+stats.PendingPageN) > freelistBytesMax
}

// writeFreelist commits an empty transaction that includes the freelist, however long it is.
func (s *Store) writeFreelist() error {
	s.db.NoFreelistSync = false
	return commitTx(s.db.DB, s.path, func(*bbolt.Tx) error { return nil })
}

const (
	// Offsets in the header of a page, which starts with the page's number.
	pageFlagsAt    = 8
	pageCountAt    = 10
	pageOverflowAt = 12
	pageHeaderSize = 16
	// Offsets in a meta page.
	metaRootAt     = 32
	metaFreelistAt = 48
	metaPagesAt    = 56
	metaTxAt       = 64
	metaChecksumAt = 72

	branchPage        = 0x01
	leafPage          = 0x02
	freelistPage      = 0x10
	branchElementSize = 16
	branchChildAt     = 8
	noFreelist        = math.MaxUint64
)

var native = binary.NativeEndian

// pageFile is a treeFile whose meta page is known. openPageFile requires that the file has no writer.
type pageFile struct {
	treeFile
	meta []byte // the meta page of tx
}

func openPageFile(dir durable.Dir, tx *bbolt.Tx, flag int) (*pageFile, error) {
	f, err := dir.OpenFile(tx.DB().Path(), flag, 0)
	if err != nil {
		return nil, err
	}
	size := tx.DB().Info().PageSize
	p := &pageFile{treeFile: newTreeFile(f, tx), meta: make([]byte, size)}
	for id := range uint64(2) {
		err := p.readPage(p.meta, id)
		if durable.IsReadError(err) {
			return nil, errors.Join(err, f.Close())
		}
		if err == nil && native.Uint64(p.meta[metaTxAt:]) == uint64(tx.ID()) &&
			native.Uint64(p.meta[metaChecksumAt:]) == p.metaChecksum() {
			return p, nil
		}
	}
	return nil, errors.Join(newDamageError("no valid meta page"), f.Close())
}

func (p *pageFile) metaChecksum() uint64 {
	h := fnv.New64a()
	h.Write(p.meta[pageHeaderSize:metaChecksumAt])
	return h.Sum64()
}

func (p *pageFile) hasFreelist() bool { return native.Uint64(p.meta[metaFreelistAt:]) != noFreelist }

// fileOutline holds the links between the nodes of a file, in about 13 bytes per page.
type fileOutline struct {
	spans    []uint32            // by page; 0 unless it begins a valid node that has elements
	children map[uint64][]uint64 // of the branches
}

func (o fileOutline) addNode(id uint64, n rawNode) {
	o.spans[id] = uint32(n.span())
	if !n.isLeaf() {
		children := make([]uint64, n.count())
		for i := range children {
			children[i] = n.child(i)
		}
		o.children[id] = children
	}
}

// readOutline reads the file from start to end. It cannot know yet which pages are in use, so it includes obsolete
// nodes, and skips whatever is invalid or unreadable. Its only errors are those of interrupt.
func (p *pageFile) readOutline() (fileOutline, error) {
	o := fileOutline{spans: make([]uint32, p.pageCount()), children: map[uint64][]uint64{}}
	size := p.tx.Size()
	buf := make([]byte, min(size, requestBytesMax))
	for offset := int64(0); offset < size; offset += requestBytesMax {
		if err := p.checkInterrupt(); err != nil {
			return o, err
		}
		began := time.Now()
		warmup.Request(p.File, offset, min(size-offset, 2*requestBytesMax))
		read, _ := p.ReadAt(buf[:min(size-offset, requestBytesMax)], offset)
		if p.yield != nil {
			p.yield(time.Since(began))
		}
		for at := int64(0); at+p.pageSize <= int64(read); at += p.pageSize {
			id, n := uint64((offset+at)/p.pageSize), rawNode(buf[at:])
			if n.count() > 0 && p.checkHeader(n, id) == nil {
				o.addNode(id, n)
			}
		}
	}
	return o, nil
}

// findFreePages returns the pages that are not part of any bucket, in ascending order.
//
// Errors: ErrDamaged unless the pages form trees; file system errors.
// Cost: one sequential pass. A treeWalk would take two or three, and a start after a crash has to wait for this.
func (p *pageFile) findFreePages() (free []uint64, err error) {
	roots, err := p.listRoots()
	if err != nil {
		return nil, err
	}
	outline, err := p.readOutline()
	if err != nil {
		return nil, err
	}

	used := p.newUsedPages()
	for stack := slices.Clone(roots); len(stack) > 0; {
		id := stack[len(stack)-1]
		if id >= p.pageCount() || outline.spans[id] == 0 { // find out why the outline lacks it
			n, err := p.readHeader(nil, id)
			if err != nil {
				return nil, err
			}
			if n.count() == 0 && !slices.Contains(roots, id) {
				return nil, errEmptyNode(id)
			}
			outline.addNode(id, n)
		}
		if err := used.claim(id, uint64(outline.spans[id])); err != nil {
			return nil, err
		}
		stack = append(stack[:len(stack)-1], outline.children[id]...)
	}

	for id, inUse := range used {
		if !inUse {
			free = append(free, uint64(id))
		}
	}
	return free, nil
}

// checkFreelist verifies that the freelist's own pages and its entries are exactly the result of findFreePages.
func (p *pageFile) checkFreelist(free []uint64) error {
	first, header := native.Uint64(p.meta[metaFreelistAt:]), make([]byte, pageHeaderSize)
	if err := p.readPage(header, first); err != nil {
		return err
	}
	span := 1 + uint64(native.Uint32(header[pageOverflowAt:]))
	if native.Uint64(header) != first || native.Uint16(header[pageFlagsAt:]) != freelistPage ||
		span > uint64(len(free)) {
		return newDamageError("the freelist has an invalid header")
	}
	list := make([]byte, int64(span)*p.pageSize)
	if err := p.readPage(list, first); err != nil {
		return err
	}

	count, entries := uint64(native.Uint16(header[pageCountAt:])), list[pageHeaderSize:]
	if count == math.MaxUint16 {
		count, entries = native.Uint64(entries), entries[8:]
	}
	if count > uint64(len(entries)/8) {
		return newDamageError("the freelist has a wrong number of elements")
	}
	var listed []uint64
	for i := range span {
		listed = append(listed, first+i)
	}
	for i := range count {
		listed = append(listed, native.Uint64(entries[8*i:]))
	}
	slices.Sort(listed)
	if !slices.Equal(listed, free) {
		return newDamageError("the freelist differs from the unused pages")
	}
	return nil
}

// commitFreelist adds a freelist to the file in the way that a bbolt transaction would: it writes the list after
// the last page, and once that is durable, replaces the older meta page. Open syncs that page before any other
// write.
func (p *pageFile) commitFreelist(free []uint64) error {
	first := native.Uint64(p.meta[metaPagesAt:])
	list := EncodeFreelist(first, free, int(p.pageSize))
	if err := p.writePage(list); err != nil {
		return err
	}
	if err := errors.Join(durable.SyncFile(p.File), failpoint.Pass("bolt/freelist-written")); err != nil {
		return err
	}

	tx := uint64(p.tx.ID()) + 1
	native.PutUint64(p.meta, tx%2)
	native.PutUint64(p.meta[metaFreelistAt:], first)
	native.PutUint64(p.meta[metaPagesAt:], first+rawNode(list).span())
	native.PutUint64(p.meta[metaTxAt:], tx)
	native.PutUint64(p.meta[metaChecksumAt:], p.metaChecksum())
	return p.writePage(p.meta)
}

// EncodeFreelist returns the pages of a freelist that begins at the page first.
func EncodeFreelist(first uint64, free []uint64, pageSize int) []byte {
	span := (pageHeaderSize + 8*(1+len(free)) + pageSize - 1) / pageSize
	list := make([]byte, pageHeaderSize, span*pageSize)
	native.PutUint64(list, first)
	native.PutUint16(list[pageFlagsAt:], freelistPage)
	native.PutUint16(list[pageCountAt:], math.MaxUint16) // means that the first element is the count
	native.PutUint32(list[pageOverflowAt:], uint32(span-1))
	list = native.AppendUint64(list, uint64(len(free)))
	for _, id := range free {
		list = native.AppendUint64(list, id)
	}
	return list[:cap(list)]
}

// writePage writes a page at the position that its header names.
func (p *pageFile) writePage(page []byte) error {
	_, err := p.WriteAt(page, int64(native.Uint64(page))*p.pageSize)
	return err
}

// restoreFreelist reconstructs the freelist of the store's file, if it has none.
func (s *Store) restoreFreelist() error {
	return withPageFile(s.dir, s.path, os.O_RDWR, s.opts.LockTimeout, func(p *pageFile) error {
		if p.hasFreelist() {
			return nil
		}
		s.env.Info("the metadata store was not closed cleanly; reading it to find its free pages", "bytes", p.tx.Size())
		free, err := p.findFreePages()
		if err != nil {
			return err
		}
		return p.commitFreelist(free)
	})
}
