package bolt

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"

	"granary/core/lib/kv/overlay"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/encryption"
)

// SalvageReader reads what remains of a store that may be damaged in any way. It neither modifies nor locks any
// file, and is not safe for concurrent use.
//
// Source: DESIGN.md, "Salvage".
type SalvageReader struct {
	// HasLog is set if the store has log files, which a shutdown removes once they are applied.
	HasLog bool
	// LogErr is not nil if logged writes may be missing. Every record is then uncertain.
	LogErr error

	file     *os.File
	tree     *salvageTree
	values   *valueFileCache
	keys     []*encryption.Key
	logged   treeNode // the writes in the log, by key and then newest first
	unlinked treeNode // references to the entries of value files whose keys are in no leaf
}

// OpenForSalvage opens the store at path. If it is encrypted, its data key must be among dataKeys. A missing
// bbolt file counts as an empty one, so that the log and the value files are still read.
//
// Errors: file system errors from opening the bbolt file.
// Cost: reads the bbolt file once, and the value files too if it is damaged. Memory is 9 bytes for each intact page,
// two keys for each leaf in a gap, and a key for each large value whose leaf is lost.
func OpenForSalvage(path string, dataKeys []*encryption.Key) (*SalvageReader, error) {
	size, err := fileSize(byPath, path)
	if err != nil {
		return nil, err
	}
	file, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		file, err = os.Open(os.DevNull)
	}
	if err != nil {
		return nil, err
	}
	r := &SalvageReader{file: file, tree: newSalvageTree(file, size), values: newValueFileCache(byPath, path)}
	for _, key := range dataKeys {
		r.keys = append(r.keys, Options{Encryption: key}.valueKey())
	}

	r.readLog(path)
	if r.tree.gaps != nil {
		r.findUnlinkedValues()
	}
	return r, nil
}

// AssumeOutdated is for a store that is known to lack writes, although it looks intact. No record is certain
// afterwards, and the log is read even if the bbolt file is too old to refer to it. path is that of OpenForSalvage.
func (r *SalvageReader) AssumeOutdated(path string) {
	if r.LogErr == nil {
		r.tree.position = nil
		r.readLog(path)
		r.LogErr = ErrOutdated
	}
}

// Close releases the reader's files.
func (r *SalvageReader) Close() {
	r.values.closeAll()
	r.file.Close()
}

func compareWrites(a, b overlay.Write) int { return bytes.Compare(a.Key, b.Key) }

func (r *SalvageReader) readLog(path string) {
	for _, name := range wal.FilePaths(path) {
		_, err := os.Stat(name)
		r.HasLog, r.LogErr = r.HasLog || !errors.Is(err, os.ErrNotExist), errors.Join(r.LogErr, err)
	}
	if !r.HasLog {
		r.LogErr = nil
		return
	}

	var writes []overlay.Write
	collect := func(_ uint64, record []byte) error {
		return decodeRecord(record, func(w overlay.Write) { writes = append(writes, w) })
	}
	var at logPosition
	if r.tree.position == nil {
		r.LogErr = errors.New("the position in the log is lost")
	} else {
		at = *r.tree.position
		_, err := wal.Replay(byPath, path, at.log, at.applied, collect)
		r.LogErr = errors.Join(r.LogErr, err)
	}
	empty := 0
	for _, name := range wal.FilePaths(path) {
		// A log file grows by whole sectors and never shrinks. One may be unused despite checkpoints.
		size, err := fileSize(byPath, name)
		if size == 0 {
			empty++
		}
		wereBothEmptied := empty == 2 && at.applied > 0
		if err == nil && (size%512 != 0 || wereBothEmptied) {
			r.LogErr = errors.Join(r.LogErr, fmt.Errorf("%s is truncated", name))
		}
	}
	if r.LogErr != nil { // further errors would only repeat it
		writes = nil
		_ = wal.Salvage(path, at.log, at.applied, func(record []byte) { _ = collect(0, record) })
	}

	slices.Reverse(writes)
	slices.SortStableFunc(writes, compareWrites)
	r.logged.records = writes
}

// findUnlinkedValues recovers the large values of lost leaves from the value files, which repeat their keys. It
// ignores errors, because these keys are already reported as a gap.
func (r *SalvageReader) findUnlinkedValues() {
	var found []overlay.Write
	ids, _ := listValueFiles(byPath, r.values.dir)
	for _, id := range ids {
		content, _ := os.ReadFile(id.pathIn(r.values.dir))
		forEachIntactEntry(id, content, func(e overlay.Write, ref valueRef) {
			if !r.tree.overlapsGap(e.Key, e.Key) {
				return
			}
			w, linked := overlay.Write{Key: bytes.Clone(e.Key), Value: ref.encode()}, false
			r.tree.seekOrphans(r.tree.orphans, w.Key, func(o overlay.Write) {
				linked = linked || bytes.Equal(o.Value, w.Value)
			})
			if !linked {
				found = append(found, w)
			}
		})
	}
	slices.SortFunc(found, compareWrites)
	r.unlinked.records = found
}

// Gaps returns the sorted key ranges in which records may be missing or outdated. They can grow while a failing
// disk is read.
func (r *SalvageReader) Gaps() []rowkey.Range {
	if r.LogErr != nil {
		return []rowkey.Range{allKeys}
	}
	return r.tree.gaps
}

// NextKey returns the lowest key, not less than from, that may have a value. It returns nil if there is none.
func (r *SalvageReader) NextKey(from []byte) []byte {
	next := r.tree.seekIntact(from).Key
	consider := func(w overlay.Write) {
		if next == nil || bytes.Compare(w.Key, next) < 0 {
			next = w.Key
		}
	}
	r.tree.seekOrphans(r.tree.orphans, from, consider)
	for _, n := range []treeNode{r.logged, r.unlinked} {
		if rest := n.recordsFrom(from); len(rest) > 0 {
			consider(rest[0])
		}
	}
	return next
}

// Get returns the surviving values of a key. If certain is set, that is the current value, or none if the key is
// absent. Otherwise they are values that the key had at some time. The caller must verify each value's own
// checksum, and must not modify it. err explains why a value is nil.
func (r *SalvageReader) Get(key []byte) (values [][]byte, certain bool, err error) {
	add := func(w overlay.Write) {
		if w.Value != nil && bytes.Equal(w.Key, key) {
			value, failed := r.decodeValue(key, w.Value)
			values, err = append(values, value), errors.Join(err, failed)
		}
	}
	for _, w := range r.logged.recordsFrom(key) {
		if !bytes.Equal(w.Key, key) {
			break
		}
		add(w)
		if r.LogErr == nil {
			return values, true, err
		}
	}

	add(r.tree.seekIntact(key))
	if !r.tree.overlapsGap(key, key) {
		return values, r.LogErr == nil, err
	}
	r.tree.seekOrphans(r.tree.orphans, key, add)
	for _, w := range r.unlinked.recordsFrom(key) {
		if !bytes.Equal(w.Key, key) {
			break
		}
		add(w)
	}
	return values, false, err
}

// decodeValue follows a reference, and decrypts the value if a key fits. Otherwise the value is either not
// encrypted or corrupt, which its checksum decides.
func (r *SalvageReader) decodeValue(key, stored []byte) (value []byte, err error) {
	value = stored[min(1, len(stored)):]
	if ref, ok := decodeValueRef(stored); ok {
		if value, err = r.values.readValue(make([]byte, ref.entrySize(key)), key, ref); err != nil {
			return nil, err
		}
	}
	for i, k := range r.keys {
		if plain, err := k.Decrypt(nil, value, key); err == nil {
			r.keys = r.keys[i : i+1]
			return plain, nil
		}
	}
	return value, nil
}
