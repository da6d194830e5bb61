package bolt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"os"
	"slices"

	"go.etcd.io/bbolt"

	"granary/prod/internal/durable"
	"granary/prod/internal/point"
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
	return commitTx(s.db, s.path, func(*bbolt.Tx) error { return nil })
}

const (
	// Offsets in the header of a page, which starts with the page's number.
	pageFlagsAt, pageCountAt, pageOverflowAt, pageHeaderSize = 8, 10, 12, 16
	// Offsets in a meta page.
	metaRootAt, metaFreelistAt, metaPagesAt, metaTxAt, metaChecksumAt = 32, 48, 56, 64, 72

	branchPage, leafPage, freelistPage = 0x01, 0x02, 0x10
	branchElementSize, branchChildAt   = 16, 8
	noFreelist                         = math.MaxUint64
)

var native = binary.NativeEndian

// pageFile gives access to the pages of a transaction. openPageFile requires that the file has no writer.
type pageFile struct {
	*os.File
	tx       *bbolt.Tx
	pageSize int64
	meta     []byte // the meta page of tx

	interrupt func() error // see Options.Interrupt
}

func openPageFile(dir durable.Dir, tx *bbolt.Tx, flag int) (*pageFile, error) {
	f, err := dir.OpenFile(tx.DB().Path(), flag, 0)
	if err != nil {
		return nil, err
	}
	size := tx.DB().Info().PageSize
	p := &pageFile{File: f, tx: tx, pageSize: int64(size), meta: make([]byte, size)}
	for id := range uint64(2) {
		if p.readPage(p.meta, id) == nil && native.Uint64(p.meta[metaTxAt:]) == uint64(tx.ID()) &&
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

func (p *pageFile) readPage(b []byte, id uint64) error {
	_, err := p.ReadAt(b, int64(id)*p.pageSize)
	if errors.Is(err, io.EOF) {
		return newDamageError(fmt.Sprintf("the file ends before page %d", id))
	}
	return err
}

// findFreePages returns the pages that are not part of any bucket, in ascending order. It reads the trees level by
// level, and each level in file order, so the leaves cost one sequential pass.
//
// Errors: ErrDamaged unless the pages form trees; file system errors.
func (p *pageFile) findFreePages() (free []uint64, err error) {
	level := []uint64{native.Uint64(p.meta[metaRootAt:])}
	err = p.tx.ForEach(func(_ []byte, b *bbolt.Bucket) error { // the store has no nested buckets
		if root := uint64(b.Root()); root != 0 { // a small bucket has no page of its own
			level = append(level, root)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	used, page := make([]bool, native.Uint64(p.meta[metaPagesAt:])), make([]byte, p.pageSize)
	used[0], used[1] = true, true
	for depth := 0; len(level) > 0; depth++ {
		slices.Sort(level)
		var next []uint64
		for _, id := range level {
			children, err := p.visitPage(id, page, used)
			if err != nil {
				return nil, err
			}

			// Only a root can be empty. bbolt reads past any other empty leaf, but a write to one would leave a link
			// to the freed page in its parent.
			if depth > 0 && native.Uint16(page[pageCountAt:]) == 0 {
				return nil, newDamageError(fmt.Sprintf("page %d has lost its elements", id))
			}
			next = append(next, children...)
		}
		level = next
	}

	for id, inUse := range used {
		if !inUse {
			free = append(free, uint64(id))
		}
	}
	return free, nil
}

// visitPage marks a page and its overflow pages as used, and returns its children. page is a scratch buffer.
func (p *pageFile) visitPage(id uint64, page []byte, used []bool) (children []uint64, err error) {
	if p.interrupt != nil {
		if err := p.interrupt(); err != nil {
			return nil, err
		}
	}
	if id >= uint64(len(used)) {
		return nil, newDamageError(fmt.Sprintf("page %d is out of bounds", id))
	}
	if err := p.readPage(page, id); err != nil {
		return nil, err
	}
	flags, span := native.Uint16(page[pageFlagsAt:]), 1+uint64(native.Uint32(page[pageOverflowAt:]))
	if native.Uint64(page) != id || flags != branchPage && flags != leafPage || id+span > uint64(len(used)) {
		return nil, newDamageError(fmt.Sprintf("page %d has an invalid header", id))
	}
	for i := id; i < id+span; i++ {
		if used[i] {
			return nil, newDamageError(fmt.Sprintf("page %d is used twice", i))
		}
		used[i] = true
	}

	// Elements of both kinds have the same size, and bbolt splits a node long before they alone fill a page.
	// The first key follows the last element, which confirms their number: with too low a count, pages that
	// are in use would be taken as free.
	size := int(native.Uint16(page[pageCountAt:])) * branchElementSize
	elements := page[pageHeaderSize:]
	if size > len(elements) || flags == branchPage && (size == 0 || int(native.Uint32(elements)) != size) {
		return nil, newDamageError(fmt.Sprintf("page %d has a wrong number of elements", id))
	}
	for at := 0; flags == branchPage && at < size; at += branchElementSize {
		children = append(children, native.Uint64(elements[at+branchChildAt:]))
	}
	return children, nil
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
	span := (pageHeaderSize + 8*int64(1+len(free)) + p.pageSize - 1) / p.pageSize
	list := make([]byte, pageHeaderSize, span*p.pageSize)
	native.PutUint64(list, first)
	native.PutUint16(list[pageFlagsAt:], freelistPage)
	native.PutUint16(list[pageCountAt:], math.MaxUint16) // means that the first element is the count
	native.PutUint32(list[pageOverflowAt:], uint32(span-1))
	list = native.AppendUint64(list, uint64(len(free)))
	for _, id := range free {
		list = native.AppendUint64(list, id)
	}
	if err := p.writePage(list[:cap(list)]); err != nil {
		return err
	}
	if err := errors.Join(durable.SyncFile(p.File), point.Pass("bolt/freelist-written")); err != nil {
		return err
	}

	tx := uint64(p.tx.ID()) + 1
	native.PutUint64(p.meta, tx%2)
	native.PutUint64(p.meta[metaFreelistAt:], first)
	native.PutUint64(p.meta[metaPagesAt:], first+uint64(span))
	native.PutUint64(p.meta[metaTxAt:], tx)
	native.PutUint64(p.meta[metaChecksumAt:], p.metaChecksum())
	return p.writePage(p.meta)
}

// writePage writes a page at the position that its header names.
func (p *pageFile) writePage(page []byte) error {
	_, err := p.WriteAt(page, int64(native.Uint64(page))*p.pageSize)
	return err
}

// restoreFreelist reconstructs the freelist of the store's file, if it has none.
func (s *Store) restoreFreelist() error {
	return withReadOnlyDB(s.dir, s.path, s.opts.LockTimeout, func(db *bbolt.DB) error {
		return db.View(func(tx *bbolt.Tx) error {
			p, err := openPageFile(s.dir, tx, os.O_RDWR)
			if err != nil {
				return err
			}
			defer p.Close()
			if p.hasFreelist() {
				return nil
			}
			s.env.Info("the metadata store was not closed cleanly; reading it to find its free pages",
				"bytes", tx.Size())
			free, err := p.findFreePages()
			if err != nil {
				return err
			}
			return p.commitFreelist(free)
		})
	})
}
