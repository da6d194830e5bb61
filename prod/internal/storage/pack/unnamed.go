package pack

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"granary/prod/internal/system/durable"
)

// LocateUnnamed returns the apparent records of the files in the store's directory that have no authentic one, such as
// packs that have lost their names in a file system check. It reads those files completely, continues after an error,
// and changes neither them nor the store.
//
// An upload can imitate such a record, so the caller must compare the content with its hash.
func (s *Store) LocateUnnamed(dir durable.Dir) (all []Location, first error) {
	names, err := dir.ListNames(s.opts.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	isNamed := map[string]bool{}
	for _, p := range s.catalog.selectPacks(func(p *pack) bool { return p.records > 0 }) {
		isNamed[p.name] = true
	}
	for _, name := range names {
		if !isNamed[name] && !strings.HasPrefix(name, indexName) {
			found, err := scanUnnamed(filepath.Join(s.opts.Dir, name))
			all, first = append(all, found...), cmp.Or(first, hideSecret(err))
		}
	}
	return all, first
}

// scanUnnamed ignores the tags, and trusts the length in a header only if the checksum confirms it. An imitation thus
// cannot hide the next record, whose tag the checksum would have to cover.
func scanUnnamed(path string) (found []Location, err error) {
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	raw, page := make([]byte, HeaderSize), uint32(0)
	for _, data := range listDataSpans(f, info.Size()) {
		for page = max(page, data.from); page < data.to; page++ {
			n, _ := f.ReadAt(raw, offsetOf(page)) // an unreadable page costs only its own record
			head, ok := decodeHeader(raw[:n])
			if ok {
				ok, _ = recordFile{File: f, head: head, page: page}.matchesChecksum()
			}
			if ok {
				found = append(found, Location{head.hash, path, offsetOf(page) + HeaderSize, int64(head.size)})
				page += head.pages() - 1
			}
		}
	}
	return found, nil
}
