package pack

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"granary/core/store/block"
	"granary/prod/internal/durable"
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

// scanPack returns the records that begin in spans, except for the known ones, which are sorted. It reads only their
// headers. debris counts the pages outside all records that are unreadable or not zero, and zeros has the others.
func scanPack(f *os.File, spans []span, known []record, onProgress func()) (
	found []foundRecord, zeros []span, debris int,
) {
	name, raw := filepath.Base(f.Name()), make([]byte, PageSize)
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
				found = append(found, foundRecord{head, page})
				page += head.pages()
				continue
			}
			isUnreadable := err != nil && err != io.EOF
			switch last := len(zeros) - 1; {
			case isUnreadable || !isZero(raw[:n]):
				debris++
			case last >= 0 && zeros[last].to == page:
				zeros[last].to++
			default:
				zeros = append(zeros, span{page, page + 1})
			}
			page++
		}
	}
	return found, zeros, debris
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
		found, _, _ := scanPack(f, listDataSpans(f, stat.Size), nil, func() {})
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		for _, r := range found {
			all = append(all, Location{r.hash, p.path, offsetOf(r.page) + HeaderSize, int64(r.size)})
		}
	}
	return all, err
}
