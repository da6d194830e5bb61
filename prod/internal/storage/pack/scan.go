package pack

import (
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// span is a range of pages.
type span struct{ from, to uint32 }

// listDataSpans returns the parts of a file that are not known to be holes.
func listDataSpans(f *os.File, size int64) (spans []span) {
	size = min(size, offsetOf(pagesMax))
	for at := int64(0); at < size; {
		from, to := findData(f, at, size)
		if from >= size {
			break
		}
		next := span{uint32(from / PageSize), uint32((min(to, size) + PageSize - 1) / PageSize)}
		spans, at = append(spans, next), offsetOf(next.to)
	}
	return spans
}

// foundRecord is the result of a scan.
type foundRecord struct {
	header
	page uint32
}

// scanResult holds the records that a scan has found, and classifies the pages outside all records.
type scanResult struct {
	found  []foundRecord
	zeros  []span
	debris int // the number of pages that are not zero

	unread  []span // the pages that could not be read, any of which may begin a record
	readErr error  // the error for one of them
}

// appendPage adds a page to sorted spans that end at or before it.
func appendPage(spans []span, page uint32) []span {
	if last := len(spans) - 1; last >= 0 && spans[last].to == page {
		spans[last].to++
		return spans
	}
	return append(spans, span{page, page + 1})
}

// scanPack finds the records that begin in spans, except for the known ones, which are sorted. It reads only their
// headers. name is that of the pack.
func scanPack(f io.ReaderAt, name string, spans []span, known []record, onProgress func()) (result scanResult) {
	raw := make([]byte, PageSize)
	page := uint32(0)
	for _, data := range spans {
		for page = max(page, data.from); page < data.to; {
			if len(known) > 0 && known[0].page <= page {
				page, known = max(page, known[0].end()), known[1:]
				continue
			}
			n, err := f.ReadAt(raw, offsetOf(page))
			if err == nil {
				onProgress()
			}
			if head, ok := parseHeader(raw[:n], name, page); ok {
				result.found = append(result.found, foundRecord{head, page})
				page += head.pages()
				continue
			}
			switch {
			case err != nil && err != io.EOF:
				result.unread = appendPage(result.unread, page)
				result.readErr = hideSecret(err)
			case isZero(raw[:n]):
				result.zeros = appendPage(result.zeros, page)
			default:
				result.debris++
			}
			page++
		}
	}
	return result
}

// rescanUnreadPages scans the pages of a pack that an earlier scan could not read, and reports whether it has found
// records. It leaves the known records alone, since they are in use.
func (s *scanner) rescanUnreadPages(dir durable.Dir, p *pack) (hasFound bool) {
	s.catalog.mu.Lock()
	unread := p.unread
	p.postponeRescan()
	s.catalog.mu.Unlock()

	f, err := dir.Open(p.path)
	s.catalog.mu.Lock()
	p.isGone = errors.Is(err, fs.ErrNotExist)
	s.catalog.mu.Unlock()
	if err != nil {
		return false
	}
	defer f.Close()
	stat, err := statFile(f)
	if err != nil {
		return false
	}

	// Each failed read can take seconds, so one page decides whether the others are worth a try. It is a random one,
	// because some of them may never recover.
	reader := s.opts.newScanReader(f)
	sample := unread[rand.N(len(unread))]
	page := sample.from + rand.N(sample.to-sample.from)
	if _, err := reader.ReadAt(make([]byte, PageSize), offsetOf(page)); err != nil && err != io.EOF {
		return false
	}

	result := scanPack(reader, p.name, unread, nil, s.opts.OnProgress)
	s.addFound(p, f, stat.Size, result.found)
	s.setScanError(p, result.readErr, result.unread)
	return len(result.found) > 0
}

// punchZeros restores the holes that a copy has filled. The content stays the same, so a failure only costs space.
func punchZeros(dir durable.Dir, path string, scanned unix.Stat_t, zeros []span, onProgress func()) {
	if len(zeros) == 0 {
		return
	}
	f, err := dir.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return
	}
	defer f.Close()
	stat, err := statFile(f)
	isScannedFile := err == nil && stat.Ino == scanned.Ino && stat.Size == scanned.Size
	if !isScannedFile || stat.Nlink > 1 {
		return
	}
	for _, run := range zeros {
		if punchHole(f, offsetOf(run.from), offsetOf(run.to-run.from)) != nil {
			return
		}
		onProgress()
	}
}

// holdsData reports whether a file exists, and has anything but zeros.
func holdsData(dir durable.Dir, path string) (bool, error) {
	f, err := dir.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, hideSecret(err)
	}
	defer f.Close()
	stat, err := statFile(f)
	if err != nil {
		return false, err
	}
	if stat.Size > offsetOf(pagesMax) {
		return true, nil // the end of the file is never scanned, so it may hold anything
	}

	raw := make([]byte, PageSize)
	for _, data := range listDataSpans(f, stat.Size) {
		for page := data.from; page < data.to; page++ {
			n, err := f.ReadAt(raw, offsetOf(page))
			if err != nil && err != io.EOF {
				return false, hideSecret(err)
			}
			if !isZero(raw[:n]) {
				return true, nil
			}
		}
	}
	return false, nil
}

// HasData reports whether any pack in a directory, which need not exist, is not empty. It modifies nothing.
func HasData(path string) (bool, error) {
	packs, err := listPacks(durable.Dir{}, path)
	for _, p := range packs {
		if found, err := holdsData(durable.Dir{}.NoFollow(), p.path); found || err != nil {
			return found, err
		}
	}
	return false, err
}

// Location is the place of a block's stored content.
type Location struct {
	Hash block.Hash
	Path string
	// Offset and Size are in bytes. In a pack, the record's header occupies the HeaderSize bytes before Offset.
	Offset, Size int64
}

// Locate returns the records of all packs in a directory, oldest first, including torn ones and those whose erasure is
// deferred. It ignores the index and modifies nothing, so it lets tests inspect and damage the disk of a running node.
func Locate(path string) (all []Location, err error) {
	packs, err := listPacks(durable.Dir{}, path)
	for _, p := range packs {
		f, err := os.Open(p.path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		stat, err := statFile(f)
		found := scanPack(f, p.name, listDataSpans(f, stat.Size), nil, func() {}).found
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		for _, r := range found {
			all = append(all, Location{r.hash, p.path, offsetOf(r.page) + HeaderSize, int64(r.size)})
		}
	}
	return all, err
}
