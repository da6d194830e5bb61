package bolt

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"

	"granary/core/lib/kv/overlay"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// This file defines the formats of value files and of the references to them. DESIGN.md has diagrams.

const (
	// ValueDirSuffix is appended to the path of a store to name the directory of its value files. The files are
	// immutable and their names are never reused, so copies of a store can share them through hard links.
	ValueDirSuffix = "-values"

	valueFileMagic  = "granary values\n\x01"
	entryHeaderSize = 10
	valueRefSize    = 21
)

// The first byte of a stored value is its form. The forms differ in every bit, so that corruption is unlikely to
// turn one into the other.
const (
	formInline    = 0x00
	formReference = 0xff
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendChecksum appends the CRC-32C of b to b.
func appendChecksum(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// hasValidChecksum reports whether b ends with the CRC-32C of its other bytes. b must have room for one.
func hasValidChecksum(b []byte) bool {
	n := len(b) - crc32.Size
	return binary.BigEndian.Uint32(b[n:]) == crc32.Checksum(b[:n], castagnoli)
}

// fileID identifies a value file. IDs are random, because a counter would repeat after a restore.
type fileID uint64

func (id fileID) pathIn(dir string) string {
	return filepath.Join(dir, fmt.Sprintf("%016x", uint64(id)))
}

// listValueFiles returns the value files in a directory, which need not exist.
func listValueFiles(storeDir durable.Dir, dir string) (ids []fileID, err error) {
	names, err := storeDir.ListNames(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, name := range names {
		if id, err := strconv.ParseUint(name, 16, 64); err == nil && fileID(id).pathIn("") == name {
			ids = append(ids, fileID(id))
		}
	}
	return ids, err
}

// ErrValueFileMissing means that a snapshot would be incomplete. The store stops needing the file once all of its rows
// have been repaired, overwritten or deleted.
var ErrValueFileMissing = errors.New("a value file of the metadata store is missing")

// checkValueFilesExist returns ErrValueFileMissing unless all paths exist. Only a new loss causes a damage report, so
// that the retries of a snapshot do not start one scrub after another.
func (s *Store) checkValueFilesExist(paths []string) (err error) {
	var missing int64
	for _, path := range paths {
		if _, statErr := s.dir.Stat(path); errors.Is(statErr, fs.ErrNotExist) {
			missing++
			err = fmt.Errorf("%w: %s (%d in all)", ErrValueFileMissing, path, missing)
		}
	}
	if s.missingFiles.Swap(missing) < missing {
		s.reportDamagedValueFile()
	}
	return err
}

// valueRef locates a value in a value file.
type valueRef struct {
	file   fileID
	offset uint32 // of the entry
	length uint32 // of the value alone
}

// entrySize returns the size of the referenced entry, whose key is key.
func (r valueRef) entrySize(key []byte) int64 {
	return entryHeaderSize + int64(len(key)) + int64(r.length)
}

func (r valueRef) encode() []byte {
	b := append(make([]byte, 0, valueRefSize), formReference)
	b = binary.BigEndian.AppendUint64(b, uint64(r.file))
	b = binary.BigEndian.AppendUint32(b, r.offset)
	return appendChecksum(binary.BigEndian.AppendUint32(b, r.length))
}

// decodeValueRef decodes a stored value. ok is false unless it is an intact reference.
func decodeValueRef(b []byte) (r valueRef, ok bool) {
	if len(b) != valueRefSize || b[0] != formReference || !hasValidChecksum(b) {
		return r, false
	}
	be := binary.BigEndian
	return valueRef{fileID(be.Uint64(b[1:])), be.Uint32(b[9:]), be.Uint32(b[13:])}, true
}

// entryHeader returns the bytes that precede the key and the value of an entry.
func entryHeader(e overlay.Write) []byte {
	h := make([]byte, entryHeaderSize)
	binary.BigEndian.PutUint16(h[4:], uint16(len(e.Key)))
	binary.BigEndian.PutUint32(h[6:], uint32(len(e.Value)))
	sum := crc32.Update(crc32.Checksum(h[4:], castagnoli), castagnoli, e.Key)
	binary.BigEndian.PutUint32(h, crc32.Update(sum, castagnoli, e.Value))
	return h
}

// decodeEntry decodes the entry at the start of b. size is 0 if b is too short for it.
func decodeEntry(b []byte) (e overlay.Write, size int, intact bool) {
	if len(b) < entryHeaderSize {
		return e, 0, false
	}
	keyEnd := entryHeaderSize + int(binary.BigEndian.Uint16(b[4:]))
	size = keyEnd + int(binary.BigEndian.Uint32(b[6:]))
	if size > len(b) {
		return e, 0, false
	}
	e = overlay.Write{Key: b[entryHeaderSize:keyEnd:keyEnd], Value: b[keyEnd:size:size]}
	return e, size, binary.BigEndian.Uint32(b) == crc32.Checksum(b[4:size], castagnoli)
}

// forEachIntactEntry calls f for the entries in the content of a value file. It skips a corrupt entry, and misses
// the later ones if the corruption is in a length.
func forEachIntactEntry(id fileID, content []byte, f func(overlay.Write, valueRef)) {
	for at := len(valueFileMagic); at < len(content); {
		e, size, intact := decodeEntry(content[at:])
		if size == 0 {
			return
		}
		if intact {
			f(e, valueRef{id, uint32(at), uint32(len(e.Value))})
		}
		at += size
	}
}

// IsValueFileIntact reports whether the content of a value file consists of whole entries with valid checksums.
func IsValueFileIntact(content []byte) bool {
	rest, intact := bytes.CutPrefix(content, []byte(valueFileMagic))
	for size := 0; intact && len(rest) > 0; rest = rest[size:] {
		_, size, intact = decodeEntry(rest)
	}
	return intact
}

// writeValueFile durably creates a value file, and returns the references to its entries. After an error, the
// store is unchanged and remains usable.
func (s *Store) writeValueFile(entries []overlay.Write) (refs []valueRef, err error) {
	dir, id := s.values.dir, fileID(rand.Uint64())
	if err := s.dir.Mkdir(dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	f, err := s.dir.OpenFile(id.pathIn(dir), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = errors.Join(err, s.dir.Remove(f.Name()))
		}
	}()

	w := bufio.NewWriterSize(f, 256<<10) // Flush reports the errors of all writes
	offset, _ := w.WriteString(valueFileMagic)
	for _, e := range entries {
		refs = append(refs, valueRef{id, uint32(offset), uint32(len(e.Value))})
		for _, part := range [][]byte{entryHeader(e), e.Key, e.Value} {
			w.Write(part)
			offset += len(part)
		}
	}
	if err := errors.Join(w.Flush(), failpoint.Pass("bolt/values-written")); err != nil {
		return nil, err
	}

	if s.opts.Fsync {
		if err := errors.Join(
			durable.SyncFile(f),
			s.dir.SyncDir(dir),
			s.dir.SyncDir(filepath.Dir(dir)),
		); err != nil {
			return nil, err
		}
	}
	return refs, failpoint.Pass("bolt/values-synced")
}

// separateLargeValues moves the large values among a checkpoint's writes to a new value file, and replaces them
// with references. The tree can hold any value, so they stay inline if the file cannot be written.
func (s *Store) separateLargeValues(writes []overlay.Write) {
	var entries []overlay.Write
	var indexes []int
	var size int64
	for i, w := range writes {
		if len(w.Value) > s.opts.LargeValueBytes && s.isRow(w.Key) {
			entries, indexes = append(entries, overlay.Write{Key: w.Key, Value: w.Value[1:]}), append(indexes, i)
			size += int64(len(w.Value))
		}
	}
	if len(entries) == 0 {
		return
	}

	// A node with a full disk accepts writes for as long as the tree has free pages, so they have to go there.
	if spare, _ := s.opts.freeSpace(); spare == 0 && s.FreePageBytes() > 2*size {
		return
	}
	refs, err := s.writeValueFile(entries)
	if err != nil && s.opts.MakeRoom != nil && s.opts.MakeRoom(err) {
		refs, err = s.writeValueFile(entries)
	}
	if err != nil {
		s.env.Warn("cannot write a value file; the values are stored in the main metadata file", "err", err)
		return
	}
	for i, ref := range refs {
		writes[indexes[i]].Value = ref.encode()
	}
}

func (s *Store) isRow(key []byte) bool { return bytes.Compare(key, s.opts.FirstRowKey) >= 0 }
