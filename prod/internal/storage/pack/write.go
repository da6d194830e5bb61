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

// Write appends a record, waits until it is durable, and then erases the older records of the block, as Remove does.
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
	writes := s.beginWrites(dir, hashes, getContent)

	// The first sync covers all records, unless an append has failed or has started a new pack.
	errs := make([]error, len(writes))
	for i, w := range writes {
		if w.pack == nil {
			errs[i] = w.err
			continue
		}
		if !s.opts.NoSync {
			w.err = s.awaitDurable(w)
		}
		errs[i] = s.finishWrite(dir, w)
	}
	return errs
}

// beginWrites appends the records of a WriteAll.
func (s *Store) beginWrites(dir durable.Dir, hashes []block.Hash,
	getContent func(int) ([]byte, func())) []pendingWrite {
	// Batches that alternated record by record would shuffle the blocks of an object, and make its reads seek.
	if s.opts.HardDisk && len(hashes) > 1 {
		s.batchTurn <- struct{}{}
		defer func() { <-s.batchTurn }()
	}

	writes := make([]pendingWrite, len(hashes))
	for i, h := range hashes {
		content, release := getContent(i)
		if len(content) > ContentMax {
			writes[i].err = fmt.Errorf("a record of %d bytes exceeds the maximum of %d", len(content), ContentMax)
		} else {
			writes[i] = s.beginWrite(dir, h, content)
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
func (s *Store) beginWrite(dir durable.Dir, h block.Hash, content []byte) pendingWrite {
	p, r, err := s.appendRecord(dir, header{hash: h, size: uint32(len(content))}, content)
	return pendingWrite{record: r, hash: h, pack: p, err: err}
}

// awaitDurable syncs a write, unless it has failed or an earlier sync has covered it. It returns the write's error.
func (s *Store) awaitDurable(w pendingWrite) error {
	s.mu.Lock()
	isDurable := w.end() <= w.pack.durable
	s.mu.Unlock()
	if w.err != nil {
		return w.err
	}
	if isDurable {
		return nil
	}
	return w.pack.syncs.Run(func() error { return s.syncAppends(w.pack) })
}

// finishWrite makes a record replace the older ones of its block, or erases it if its write has failed.
func (s *Store) finishWrite(dir durable.Dir, w pendingWrite) error {
	// A pack with an append in progress is not deleted, which protects the record until the table has it.
	defer s.endAppend(w.pack)

	if w.err == nil {
		w.err = s.assertMayReplace(w)
	}
	if w.err != nil {
		// The record may be complete in the file, where a scan after a restart would find it, although the
		// caller was told that it failed. It is therefore erased, unless the store has stopped after a failed
		// sync, and could not make the hole durable.
		if s.failureErr() == nil {
			w.state = torn
			s.add(w.hash, w.record)
			_ = s.erase(dir, w.record) // or else Maintain does
		}
		return w.err
	}

	// The older records are looked up first, so that the new one is not among them. It is added before they are
	// removed, so that a concurrent read always finds one. The newest live record wins, so it only costs space
	// if an older one cannot be retired, and the write has still succeeded.
	older := s.lookUp(w.hash)
	s.add(w.hash, w.record)
	_ = s.removeRecords(dir, w.hash, older)
	s.noteUse(dir, w.record) // limits the use of the page cache
	return nil
}

// assertMayReplace checks that a write may become its block's content, which erases the older records.
func (s *Store) assertMayReplace(w pendingWrite) error {
	isCopy := w.original != nil
	isOriginalRetired := false
	s.mu.Lock()
	isSynced := offsetOf(w.end()) <= w.pack.synced
	if isCopy {
		// The original may be absent without any bug, since a read drops a record that it finds damaged.
		now, ok := s.table.get(*w.original)
		isOriginalRetired = ok && now.state != live
	}
	s.mu.Unlock()

	maySkipSync := s.opts.NoSync && !isCopy
	if err := s.assert(isSynced || maySkipSync, "a record is durable before it replaces another"); err != nil {
		return err
	}
	return s.assert(!isOriginalRetired, "compaction brings back no removed or replaced record")
}

// appendRecord copies a record to the page cache. If it returns a pack, even with an error, the record has a place in
// it, and the caller must call endAppend.
func (s *Store) appendRecord(dir durable.Dir, head header, content []byte) (*pack, record, error) {
	// Appends take turns in the order of their arrival, which keeps the blocks of an object in order on the
	// disk. The turn does not include the sync, so concurrent writes can share one.
	s.appendTurn <- struct{}{}
	defer func() { <-s.appendTurn }()

	// After a failed sync the kernel may have dropped pages, and would report success for the next one.
	if err := s.failureErr(); err != nil {
		return nil, record{}, err
	}
	p, err := s.openActivePack(dir)
	if err != nil {
		return nil, record{}, err
	}

	// The place is used up even if the write fails, because an offset is never written twice. The header notes
	// how many pages of the pack are durable, so that a scan after a crash has to verify only the records
	// beyond them.
	s.mu.Lock()
	r := record{key: s.table.keyOf(head.hash), slot: p.slot, page: p.next, pages: head.pages()}
	p.next = r.end()
	head.durable = p.durable
	s.mu.Unlock()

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
	if s.opts.HardDisk {
		beginWriteback(p.file, offsetOf(r.page), offsetOf(r.pages))
	}

	// The next sync declares the pages below p.written durable. That mark must never pass a failed append, or a
	// scan would accept its torn record without verifying it.
	s.mu.Lock()
	defer s.mu.Unlock()
	p.size = offsetOf(r.end())
	if p.written == r.page {
		p.written = r.end()
	}
	return p, r, nil
}

// openActivePack calls beginAppend for the active pack, or for a new one if that cannot be appended to. The caller must
// hold s.appendTurn.
func (s *Store) openActivePack(dir durable.Dir) (*pack, error) {
	if s.canAppend(dir) {
		// The mode does not show that a file has been given to another user, or made immutable.
		if err := s.beginAppend(dir, s.active); !errors.Is(err, fs.ErrPermission) {
			return s.active, err
		}
	}
	if err := s.startPack(dir); err != nil {
		return nil, err
	}
	return s.active, s.beginAppend(dir, s.active)
}

// canAppend reports whether the active pack has room, and has not been deleted, replaced, truncated, linked or
// write-protected by another program. The caller must hold s.appendTurn.
func (s *Store) canAppend(dir durable.Dir) bool {
	p := s.active
	if p == nil {
		return false
	}
	expected := s.expectedSize(p)
	stat, err := dir.Stat(p.path)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		s.noteSize(p, stat.Size, expected)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return err == nil && uint64(stat.Ino) == p.inode && stat.Nlink == 1 && stat.Size >= p.size &&
		stat.Mode&0o200 != 0 && offsetOf(p.next) < s.opts.SizeMax && p.syncErr == nil
}

// startPack durably creates an empty pack, and makes it the active one. The caller must hold s.appendTurn.
func (s *Store) startPack(dir durable.Dir) error {
	if _, err := dir.Stat(s.opts.Dir); err != nil {
		if err := dir.Mkdir(s.opts.Dir); err != nil {
			return err
		}
		if err := s.runSync("folder", func() error { return dir.SyncDir(filepath.Dir(s.opts.Dir)) }); err != nil {
			return err
		}
	}

	var secret [secretSize]byte
	rand.Read(secret[:])
	p := newPack(s.opts.Dir, formatName(s.lastNumber+1, secret[:]), s.lastNumber+1)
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
		err = s.runSync("folder", func() error { return dir.SyncDir(s.opts.Dir) })
	}
	if err != nil {
		return err
	}

	p.isActive = true
	s.addPack(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.active != nil {
		s.active.isActive = false
	}
	s.active, s.lastNumber = p, p.number
	return nil
}

// beginAppend keeps p.file open until endAppend. The caller must hold s.appendTurn.
func (s *Store) beginAppend(dir durable.Dir, p *pack) error {
	s.mu.Lock()
	p.appends++
	isOpen := p.file != nil
	s.mu.Unlock()
	if isOpen {
		return nil
	}

	f, err := dir.OpenFile(p.path, os.O_WRONLY, 0)
	s.mu.Lock()
	defer s.mu.Unlock()
	p.file = f
	if err != nil {
		p.appends--
	}
	return hideSecret(err)
}

// endAppend closes the file of an idle pack, since a file that is open for writing prevents a read-only remount.
func (s *Store) endAppend(p *pack) {
	var idle *os.File
	s.mu.Lock()
	p.appends--
	if p.appends == 0 {
		idle, p.file = p.file, nil
	}
	s.mu.Unlock()
	if idle != nil {
		_ = idle.Close() // the syncs have reported any error
	}
}

// syncAppends makes the records that have been appended to a pack durable.
func (s *Store) syncAppends(p *pack) error {
	s.mu.Lock()
	written := p.written
	size := p.size
	refusal := p.syncErr
	s.mu.Unlock()
	if refusal != nil {
		return refusal // the kernel may have dropped these records too, and would now report success
	}
	if err := s.runPackSync(p, func() error { return durable.SyncData(p.file) }); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p.durable = written
	p.synced = size
	return nil
}
