package pack

import (
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// A pack is a file to which blocks are appended as records, each with an authenticated header. The table in
// memory lists the records by key, which is a fingerprint that different blocks can share. The index is a file
// from which Open loads the table.
//
// New records go to the active pack, and readers see one only once it is in the table. The newest live record
// of a block is its content. Older ones are retired (marked as dead), and then erased by punching a hole in the
// file. A record whose write has failed is called torn.

// appender adds records to the active pack, makes them durable, and lets them replace the older ones of their blocks.
type appender struct {
	opts    *Options
	catalog *catalog
	syncer  *syncer
	eraser  *eraser

	// batchTurn is held while the records of a batch are appended to a hard disk. It is taken before appendTurn.
	batchTurn chan struct{}

	// appendTurn is held while a record is copied to the page cache, and guards the next two fields. Unlike a mutex, it
	// keeps the order of arrival, in which the blocks of an object will be read.
	appendTurn chan struct{}
	active     *pack // receives the next record; nil if that begins a new pack
	lastNumber uint64
}

// Write appends a record and waits until it is durable. The older records of the block are erased then, or by Maintain.
// It calls release exactly once, as soon as it no longer needs content.
//
// After an error, the block is unchanged. If that was a failed sync, the new record may appear after a restart.
func (s *Store) Write(dir durable.Dir, h block.Hash, content []byte, release func()) error {
	return s.WriteAll(dir, []block.Hash{h}, func(int) ([]byte, func()) { return content, release })[0]
}

// WriteAll is like Write for several distinct blocks, which share a sync. It returns an error or nil for each. It calls
// getContent with each index in turn, and releases that content before it asks for the next.
func (s *Store) WriteAll(dir durable.Dir, hashes []block.Hash,
	getContent func(i int) (content []byte, release func())) []error {
	defer s.lockBlocks(hashes...)()
	writes := s.appender.beginWrites(dir, hashes, getContent)

	// The first sync covers all records, unless an append has failed or has started a new pack.
	errs := make([]error, len(writes))
	for i, w := range writes {
		if w.pack == nil {
			errs[i] = w.err
			continue
		}
		if !s.opts.NoSync {
			w.err = s.appender.awaitDurable(w)
		}
		errs[i] = s.appender.finishWrite(dir, w)
	}
	return errs
}

// beginWrites appends the records of a WriteAll.
func (a *appender) beginWrites(dir durable.Dir, hashes []block.Hash,
	getContent func(int) ([]byte, func())) []pendingWrite {
	// Batches that alternated record by record would shuffle the blocks of an object, and make its reads seek.
	if a.opts.HardDisk && len(hashes) > 1 {
		a.batchTurn <- struct{}{}
		defer func() { <-a.batchTurn }()
	}

	writes := make([]pendingWrite, len(hashes))
	for i, h := range hashes {
		content, release := getContent(i)
		if len(content) > ContentMax {
			writes[i].err = fmt.Errorf("a record of %d bytes exceeds the maximum of %d", len(content), ContentMax)
		} else {
			writes[i] = a.beginWrite(dir, h, content)
		}
		release()
	}
	return writes
}

// pendingWrite is a record that is not in the table yet.
type pendingWrite struct {
	record
	hash block.Hash
	pack *pack // nil if the record has got no place; otherwise finishWrite must follow, even after an error
	err  error

	original *record // the record that compaction is moving; nil for a Write
}

// beginWrite appends a record. The block must stay locked until the write is finished.
func (a *appender) beginWrite(dir durable.Dir, h block.Hash, content []byte) pendingWrite {
	p, r, err := a.appendRecord(dir, header{hash: h, size: uint32(len(content))}, content)
	return pendingWrite{record: r, hash: h, pack: p, err: err}
}

// awaitDurable syncs a write, unless it has failed or an earlier sync has covered it. It returns the write's error.
func (a *appender) awaitDurable(w pendingWrite) error {
	a.catalog.mu.Lock()
	isDurable := w.end() <= w.pack.durable
	a.catalog.mu.Unlock()
	if w.err != nil {
		return w.err
	}
	if isDurable {
		return nil
	}
	return w.pack.syncs.Run(func() error { return a.syncAppends(w.pack) })
}

// finishWrite makes a record replace the older ones of its block, or erases it if its write has failed.
func (a *appender) finishWrite(dir durable.Dir, w pendingWrite) error {
	// A pack with an append in progress is not deleted, which protects the record until the table has it.
	defer a.endAppend(w.pack)

	if w.err == nil {
		w.err = a.assertMayReplace(w)
	}
	if w.err != nil {
		// The record may be complete in the file, where a scan after a restart would find it, although the
		// caller was told that it failed. It is therefore erased, unless the store has stopped after a failed
		// sync, and could not make the hole durable.
		if a.syncer.failure.Get() == nil {
			w.state = torn
			a.catalog.add(w.hash, w.record)
			_ = a.eraser.erase(dir, w.record) // or else Maintain does
		}
		return w.err
	}

	// The older records are looked up first, so that the new one is not among them. It is added before they are
	// removed, so that a concurrent read always finds one.
	older := a.catalog.lookUp(w.hash)
	a.catalog.add(w.hash, w.record)
	a.eraser.removeSuperseded(dir, w, older)
	a.opts.Cache.noteRecord(dir, w.pack, w.record) // limits the use of the page cache
	return nil
}

// assertMayReplace checks that a write may become its block's content, which erases the older records.
func (a *appender) assertMayReplace(w pendingWrite) error {
	isCopy := w.original != nil
	isOriginalRetired := false
	a.catalog.mu.Lock()
	isSynced := offsetOf(w.end()) <= w.pack.synced
	if isCopy {
		// The original may be absent without any bug, since a read drops a record that it finds damaged.
		now, ok := a.catalog.table.get(*w.original)
		isOriginalRetired = ok && (now.state != live || a.catalog.isSupersededLocked(w.hash, now))
	}
	a.catalog.mu.Unlock()

	maySkipSync := a.opts.NoSync && !isCopy
	if err := a.opts.assert(isSynced || maySkipSync, "a record is durable before it replaces another"); err != nil {
		return err
	}
	return a.opts.assert(!isOriginalRetired, "compaction brings back no removed or replaced record")
}

// appendRecord copies a record to the page cache. If it returns a pack, even with an error, the record has a place in
// it, and the caller must call endAppend.
func (a *appender) appendRecord(dir durable.Dir, head header, content []byte) (*pack, record, error) {
	// Appends take turns in the order of their arrival, which keeps the blocks of an object in order on the
	// disk. The turn does not include the sync, so concurrent writes can share one.
	a.appendTurn <- struct{}{}
	defer func() { <-a.appendTurn }()

	// After a failed sync the kernel may have dropped pages, and would report success for the next one.
	if err := a.syncer.failure.Get(); err != nil {
		return nil, record{}, err
	}
	p, err := a.openActivePack(dir)
	if err != nil {
		return nil, record{}, err
	}

	// The place is used up even if the write fails, because an offset is never written twice. The header notes
	// how many pages of the pack are durable, so that a scan after a crash has to verify only the records
	// beyond them.
	a.catalog.mu.Lock()
	r := record{key: a.catalog.keyOf(head.hash), slot: p.slot, page: p.next, pages: head.pages()}
	p.next = r.end()
	head.durable = p.durable
	a.catalog.mu.Unlock()

	// The padding is written too, or the next append would have to write the last page again.
	tail := make([]byte, int(offsetOf(r.pages))-HeaderSize-len(content))
	tail[0] = endMarker
	head.checksum = crc32.Checksum(content, castagnoli)
	err = step("append", func() error {
		return writeParts(p.file, offsetOf(r.page), head.encode(p.name, r.page), content, tail)
	})
	if err != nil {
		return p, r, err
	}
	if a.opts.HardDisk { // keeps the disk busy while the previous sync ends
		durable.BeginWriteback(p.file, offsetOf(r.page), offsetOf(r.pages))
	}

	// The next sync declares the pages below p.written durable. That mark must never pass a failed append, or a
	// scan would accept its torn record without verifying it.
	a.catalog.mu.Lock()
	defer a.catalog.mu.Unlock()
	p.size = offsetOf(r.end())
	if p.written == r.page {
		p.written = r.end()
	}
	return p, r, nil
}

// openActivePack calls beginAppend for the active pack, or for a new one if that cannot be appended to. The caller must
// hold a.appendTurn.
func (a *appender) openActivePack(dir durable.Dir) (*pack, error) {
	if a.canAppend(dir) {
		// The mode does not show that a file has been given to another user, or made immutable.
		if err := a.beginAppend(dir, a.active); !errors.Is(err, fs.ErrPermission) {
			return a.active, err
		}
	}
	if err := a.startPack(dir); err != nil {
		return nil, err
	}
	return a.active, a.beginAppend(dir, a.active)
}

// canAppend reports whether the active pack has room, and has not been deleted, replaced, truncated, linked or
// write-protected by another program. The caller must hold a.appendTurn.
func (a *appender) canAppend(dir durable.Dir) bool {
	p := a.active
	if p == nil {
		return false
	}
	expected := a.catalog.expectedSize(p)
	stat, err := dir.Stat(p.path)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		a.catalog.noteSize(p, stat.Size, expected)
	}
	a.catalog.mu.Lock()
	defer a.catalog.mu.Unlock()
	return err == nil && uint64(stat.Ino) == p.inode && stat.Nlink == 1 && stat.Size >= p.size &&
		stat.Mode&0o200 != 0 && offsetOf(p.next) < a.opts.SizeMax && p.syncErr == nil
}

// startPack durably creates an empty pack, and makes it the active one. The caller must hold a.appendTurn.
func (a *appender) startPack(dir durable.Dir) error {
	if _, err := dir.Stat(a.opts.Dir); err != nil {
		if err := dir.Mkdir(a.opts.Dir); err != nil {
			return err
		}
		syncParent := func() error { return dir.SyncDir(filepath.Dir(a.opts.Dir)) }
		if err := a.syncer.runSync("folder", syncParent); err != nil {
			return err
		}
	}

	var secret [secretSize]byte
	rand.Read(secret[:])
	p := newPack(a.opts.Dir, formatName(a.lastNumber+1, secret[:]), a.lastNumber+1)
	err := step("create", func() error {
		f, err := dir.OpenFile(p.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		defer f.Close()
		stat, err := statFile(f)
		p.inode = uint64(stat.Ino)
		return err
	})
	if err == nil {
		err = a.syncer.runSync("folder", func() error { return dir.SyncDir(a.opts.Dir) })
	}
	if err != nil {
		return err
	}

	p.isActive = true
	a.catalog.addPack(p)
	a.catalog.mu.Lock()
	defer a.catalog.mu.Unlock()
	if a.active != nil {
		a.active.isActive = false
	}
	a.active, a.lastNumber = p, p.number
	return nil
}

// yieldToCompaction ends the appends to a pack, and lets compaction try all of its records again.
func (a *appender) yieldToCompaction(p *pack) {
	a.appendTurn <- struct{}{}
	a.catalog.mu.Lock()
	if a.active == p {
		a.active, p.isActive = nil, false
	}
	p.unmovableBytes = 0
	a.catalog.mu.Unlock()
	<-a.appendTurn
}

// beginAppend keeps p.file open until endAppend. The caller must hold a.appendTurn.
func (a *appender) beginAppend(dir durable.Dir, p *pack) error {
	a.catalog.mu.Lock()
	p.appends++
	isOpen := p.file != nil
	a.catalog.mu.Unlock()
	if isOpen {
		return nil
	}

	f, err := dir.OpenFile(p.path, os.O_WRONLY, 0)
	a.catalog.mu.Lock()
	defer a.catalog.mu.Unlock()
	p.file = f
	if err != nil {
		p.appends--
	}
	return hideSecret(err)
}

// endAppend closes the file of an idle pack, since a file that is open for writing prevents a read-only remount.
func (a *appender) endAppend(p *pack) {
	var idle *os.File
	a.catalog.mu.Lock()
	p.appends--
	if p.appends == 0 {
		idle, p.file = p.file, nil
	}
	a.catalog.mu.Unlock()
	if idle != nil {
		_ = idle.Close() // the syncs have reported any error
	}
}

// syncAppends makes the records that have been appended to a pack durable.
func (a *appender) syncAppends(p *pack) error {
	a.catalog.mu.Lock()
	written := p.written
	size := p.size
	refusal := p.syncErr
	a.catalog.mu.Unlock()
	if refusal != nil {
		return refusal // the kernel may have dropped these records too, and would now report success
	}
	if err := a.syncer.runPackSync(p, func() error { return durable.SyncData(p.file) }); err != nil {
		return err
	}
	a.catalog.mu.Lock()
	defer a.catalog.mu.Unlock()
	p.durable = written
	p.synced = size
	return nil
}
