package pack

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// Reasons why a pack does not have a record of the table.
var (
	errAbsent  = errors.New("the record is absent")  // the file is missing, or ends before the record's last page
	errBlank   = errors.New("the record is blank")   // zeros have taken the place of its header
	errDamaged = errors.New("the record is damaged") // its header is invalid, or its last page is cut short
)

// recordFile is the open pack of a record whose header has been verified.
type recordFile struct {
	*os.File
	stat unix.Stat_t
	head header
	page uint32
}

func statFile(f *os.File) (stat unix.Stat_t, err error) {
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return stat, &fs.PathError{Op: "stat", Path: maskSecret(f.Name()), Err: err}
	}
	return stat, nil
}

// openPack opens the pack of a record.
//
// Errors: errAbsent.
func (c *catalog) openPack(dir durable.Dir, r record, flag int) (f recordFile, err error) {
	f.page = r.page
	p := c.packOf(r)
	if err := c.recentInodeError(p); err != nil {
		return f, err
	}
	expected := c.expectedSize(p)
	f.File, err = dir.OpenFile(p.path, flag, 0)
	if errors.Is(err, fs.ErrNotExist) {
		c.noteSize(p, 0, expected)
		return f, errAbsent
	} else if err != nil {
		return f, hideSecret(err)
	}
	f.stat, err = statFile(f.File)
	if err == nil {
		c.noteSize(p, f.stat.Size, expected)
	}
	if err == nil && isCutOff(r, f.stat.Size) {
		err = errAbsent
	}
	if err != nil {
		f.Close()
	}
	return f, err
}

// TakeLoss reports whether a pack with live records has been found deleted or truncated since the last call. Each loss
// is reported once, and OmitStored identifies its blocks. It needs no I/O.
func (s *Store) TakeLoss() bool { return s.catalog.hasLoss.Swap(false) }

func isCutOff(r record, fileSize int64) bool { return fileSize <= offsetOf(r.end()-1) }

// readHeader sets f.head to the header of a record.
//
// Errors: errBlank, errDamaged.
func (c *catalog) readHeader(f *recordFile, r record) error {
	var raw [HeaderSize]byte
	if _, err := f.ReadAt(raw[:], offsetOf(r.page)); err == io.EOF {
		return errDamaged
	} else if err != nil {
		return hideSecret(err)
	}
	if isZero(raw[:]) {
		return errBlank
	}
	head, ok := parseHeader(raw[:], c.packOf(r).name, r.page)
	if !ok || head.pages() != r.pages || c.keyOf(head.hash) != r.key {
		return errDamaged
	}
	f.head = head
	return nil
}

// openRecord is openPack followed by readHeader.
func (c *catalog) openRecord(dir durable.Dir, r record, flag int) (recordFile, error) {
	f, err := c.openPack(dir, r, flag)
	if err != nil {
		return f, err
	}
	if err = c.readHeader(&f, r); err != nil {
		f.Close()
	}
	return f, err
}

// isUnverifiable reports whether an error of openRecord shows that there is no readable header, as opposed to a lack of
// permission or of resources.
func isUnverifiable(err error) bool {
	return err == errAbsent || err == errBlank || err == errDamaged || errors.Is(err, unix.EIO) ||
		errors.Is(err, unix.EBADMSG) || errors.Is(err, errFileSystemCorrupt)
}

// mayHaveBadSector reports whether an error of openRecord suggests that a scan may fail to read the record.
func mayHaveBadSector(err error) bool {
	return isUnverifiable(err) && err != errAbsent && err != errBlank
}

func (f recordFile) content() *io.SectionReader {
	return io.NewSectionReader(f.File, offsetOf(f.page)+HeaderSize, int64(f.head.size))
}

// matchesChecksum reads the whole content.
func (f recordFile) matchesChecksum() (bool, error) {
	sum := crc32.New(castagnoli)
	n, err := io.Copy(sum, f.content())
	return n == int64(f.head.size) && sum.Sum32() == f.head.checksum, hideSecret(err)
}

// isPartlyErased recognizes a record whose erasure was interrupted by a power failure. Damage can look the same.
func (f recordFile) isPartlyErased() bool {
	var marker [1]byte
	if _, err := f.ReadAt(marker[:], offsetOf(f.page)+HeaderSize+int64(f.head.size)); err != nil || marker[0] != 0 {
		return false
	}
	intact, err := f.matchesChecksum()
	return !intact && err == nil
}

// Read passes the content of a block to consume, and returns its error. If the block is replaced meanwhile, consume is
// called again, and only the last call counts. The content is not verified. A record with a damaged header has none,
// so that the block looks corrupt rather than the disk broken.
//
// Errors: block.ErrNotFound, and those of the context.
func (s *Store) Read(ctx context.Context, dir durable.Dir, h block.Hash,
	consume func(content io.Reader, size int64) error) error {
	for candidates := s.catalog.lookUp(h); len(candidates) > 0; {
		r := candidates[len(candidates)-1]
		candidates = candidates[:len(candidates)-1]
		if r.state != live {
			continue
		}
		switch err := s.readRecord(ctx, dir, h, r, consume); {
		case !s.catalog.isCurrent(r): // it may have been erased during the read
			candidates = s.catalog.lookUp(h)
		case err == errDamaged:
			return consume(strings.NewReader(""), 0)
		case err != errAbsent:
			return err
		}
	}
	return block.ErrNotFound
}

// readRecord returns errAbsent if the record does not exist or belongs to another block.
func (s *Store) readRecord(ctx context.Context, dir durable.Dir, h block.Hash, r record,
	consume func(io.Reader, int64) error) error {
	f, err := s.catalog.openPack(dir, r, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer s.opts.Cache.noteRecord(dir, s.catalog.packOf(r), r)
	defer f.Close()

	// Prefetch, so that the header and the content arrive together. For a cached record that would only cost CPU time.
	from, length := offsetOf(r.page), offsetOf(r.pages)
	if s.opts.HardDisk && !isCached(f.File, from, length) {
		isSequential, err := s.elevator.enter(ctx, r.position(), int64(r.pages))
		if err != nil {
			return err
		}
		defer s.elevator.leave()
		if isSequential {
			length += readAheadSize
		}
		prefetch(f.File, from, length)
	} else if !isByteCached(f.File, from+length-1) {
		prefetch(f.File, from, length)
	}

	// If the disk has been unmounted, the file may be an old copy of the pack, which proves nothing.
	isOriginal := uint64(f.stat.Ino) == s.catalog.packOf(r).inode
	switch err := s.catalog.readHeader(&f, r); {
	case err == errBlank:
		if isOriginal {
			s.catalog.forget(&h, r)
		}
		return errAbsent
	case err != nil:
		return err
	case f.head.hash != h:
		return errAbsent
	case f.stat.Size < from+HeaderSize+int64(f.head.size):
		return errDamaged
	case f.isPartlyErased():
		if isOriginal {
			s.catalog.quarantineLive(h, r)
		}
		return errAbsent
	}
	return hideSecret(consume(f.content(), int64(f.head.size)))
}

// HasContent reports whether a block has a record whose content satisfies matches, and that no other can supersede.
// Writing that content again would change nothing, because every visible record is durable.
func (s *Store) HasContent(dir durable.Dir, h block.Hash, matches func(content io.Reader, size int64) bool) bool {
	records := s.catalog.lookUp(h)
	if len(records) == 0 {
		return false
	}
	r := records[len(records)-1]
	unscanned := s.catalog.selectPacks(func(p *pack) bool { return p.scanErr != nil && p.slot >= r.slot })
	if r.state != live || len(unscanned) > 0 {
		return false
	}

	f, err := s.catalog.openRecord(dir, r, os.O_RDONLY)
	if err != nil {
		return false
	}
	defer s.opts.Cache.noteRecord(dir, s.catalog.packOf(r), r)
	defer f.Close()
	return f.head.hash == h && matches(f.content(), int64(f.head.size)) && s.catalog.isCurrent(r)
}

// MayHave reports whether a block may have a record that is visible. It is rarely true by mistake, and needs no I/O.
func (s *Store) MayHave(h block.Hash) bool {
	return slices.ContainsFunc(s.catalog.lookUp(h), func(r record) bool { return r.state == live })
}

// MayRecover is like MayHave, but includes the records that a crash could make visible again.
func (s *Store) MayRecover(h block.Hash) bool {
	return len(s.catalog.lookUp(h)) > 0 || s.IsQuarantined(h)
}

// ErasableSize returns the size of a block's content if replacing the block would erase it at once, and otherwise 0.
func (s *Store) ErasableSize(dir durable.Dir, h block.Hash) int64 {
	defer s.lockBlocks(h)()
	for _, r := range s.catalog.lookUp(h) {
		if r.state != live || s.opts.IsHeld() {
			continue
		}
		if f, err := s.catalog.openRecord(dir, r, os.O_RDONLY); err == nil {
			f.Close()
			if f.head.hash == h && f.stat.Nlink == 1 {
				return int64(f.head.size)
			}
		}
	}
	return 0
}

// CheckReadPermission returns an error while the process may not read the pack of a block, unless h is nil, or a pack
// that has to be scanned.
func (s *Store) CheckReadPermission(dir durable.Dir, h *block.Hash) error {
	packs := s.catalog.selectPacks(func(p *pack) bool { return p.scanErr != nil && !p.hasBadInode() })
	if h != nil {
		for _, r := range s.catalog.lookUp(*h) {
			packs = append(packs, s.catalog.packOf(r))
		}
	}
	for _, p := range packs {
		if f, err := dir.Open(p.path); err == nil {
			f.Close()
		} else if errors.Is(err, fs.ErrPermission) {
			return hideSecret(err)
		}
	}
	return nil
}
