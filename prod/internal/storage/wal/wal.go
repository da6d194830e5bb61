package wal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"

	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// The log is a sequence of numbered segments, which alternate between two files. The caller seals a segment
// with Rotate, and applies its records elsewhere while it appends to the next one. The files are filled with
// zeros in advance and reused, so that a sync rarely has to write any metadata of the file system.

const (
	headerSize = 12
	// align is the alignment of records, in bytes.
	align = 4
	// GrowthStep is the increment by which files are preallocated, in bytes.
	GrowthStep = 1 << 20
	// zerosSize is the size of each preallocation write. It is small because Linux caches a file in units of
	// the size of its first writes, and every later write and sync traverses a whole unit.
	zerosSize = 16 << 10
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeros      [zerosSize]byte
)

// segmentID identifies a segment by its log ID and its number. Numbers start at 1.
type segmentID struct{ log, number uint64 }

// headerChecksum returns the checksum of the record header at offset. Source: CRC-32C, RFC 3720.
func (s segmentID) headerChecksum(offset int64, length, sum uint32) uint32 {
	var b [32]byte
	binary.LittleEndian.PutUint64(b[0:], s.log)
	binary.LittleEndian.PutUint64(b[8:], s.number)
	binary.LittleEndian.PutUint64(b[16:], uint64(offset))
	binary.LittleEndian.PutUint32(b[24:], length)
	binary.LittleEndian.PutUint32(b[28:], sum)
	return crc32.Checksum(b[:], castagnoli)
}

// appendRecord appends a record to b, which will be written at offset base of the segment's file. The payload
// function appends the record's content.
func (s segmentID) appendRecord(b []byte, base int64, payload func([]byte) []byte) []byte {
	start := len(b)
	b = payload(append(b, zeros[:headerSize]...))
	header, body := b[start:], b[start+headerSize:]
	length, sum := uint32(len(body)), crc32.Checksum(body, castagnoli)
	binary.LittleEndian.PutUint32(header[0:], length)
	binary.LittleEndian.PutUint32(header[4:], sum)
	binary.LittleEndian.PutUint32(header[8:], s.headerChecksum(base+int64(start), length, sum))
	return append(b, zeros[:-len(b)&(align-1)]...)
}

// segmentPath returns the path of the file that holds a segment.
func segmentPath(path string, number uint64) string {
	return path + "-log" + string('0'+rune(number%2))
}

// FilePaths returns the paths of a log's files.
func FilePaths(path string) []string { return []string{segmentPath(path, 0), segmentPath(path, 1)} }

// Log is a write-ahead log that is open for appending. It is not safe for concurrent use.
type Log struct {
	// MakeRoom, if not nil, is called with the error of a write, and reports whether to repeat that write once. A sync
	// is never repeated.
	MakeRoom func(error) bool
	// OnDeleted, if not nil, is called with the path of a file that was deleted, and reports whether to restore it.
	OnDeleted func(path string) bool

	segmentID
	dir      durable.Dir
	path     string
	sync     bool
	files    [2]*os.File // indexed by segment number modulo 2
	sizes    [2]int64    // file sizes, in bytes
	used     int64       // size of the current segment, in bytes; 0 if it has no records
	prevSize int64       // size of the previous segment
	buf      []byte

	// These describe the beginning of the latest write. lastFile is nil if there is none to look for.
	lastFile   *os.File
	lastOffset int64
	lastHeader [headerSize]byte
}

// bufferMax is the capacity of the largest record buffer that is kept for reuse, in bytes.
const bufferMax = 1 << 20

// Create starts an empty log with the given id, which must not have been used before. It replaces any
// existing log files for path, which is in dir. If sync is false, Append does not wait for the disk.
func Create(dir durable.Dir, path string, id uint64, sync bool) (*Log, error) {
	l := &Log{segmentID: segmentID{id, 1}, dir: dir, path: path, sync: sync}
	if err := l.RemoveFiles(); err != nil {
		return nil, err
	}
	for i, name := range FilePaths(path) {
		f, err := dir.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.files[i] = f
	}

	if !sync {
		return l, nil
	}
	if err := dir.SyncDir(filepath.Dir(path)); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Append durably adds a record. payload must append the record's content to its argument and return the
// result. The content must be at least one byte and less than 4 GiB.
//
// Errors: durable.ErrChanged and file system errors. The record may or may not be in the log afterwards, and the
// caller must not append again.
func (l *Log) Append(payload func([]byte) []byte) error {
	// A record behind the end of a file that was rolled back would make it a damaged log.
	if err := l.checkOpenFile(); err != nil {
		return err
	}

	// A segment begins with the size of the previous one. Replay could otherwise not tell a sealed segment that
	// has lost its end from a complete one. That record shares the write and the sync of the caller's first.
	b := l.buf[:0]
	if l.used == 0 {
		b = l.appendRecord(b, 0, func(b []byte) []byte {
			return binary.LittleEndian.AppendUint64(b, uint64(l.prevSize))
		})
	}

	b = l.appendRecord(b, l.used, payload)
	if cap(b) <= bufferMax {
		l.buf = b
	}

	// A write that was refused for lack of space can be repeated, because it puts the same bytes in the same
	// place.
	f := l.files[l.number%2]
	err := l.writeRecords(f, b)
	if err != nil && l.MakeRoom != nil && l.MakeRoom(err) {
		err = l.writeRecords(f, b)
	}
	if err != nil {
		return err
	}
	if err := failpoint.Pass("wal/written"); err != nil {
		return err
	}

	// A failed sync cannot be repeated: the kernel may have dropped the pages, and would then report success.
	// Since each record is durable before the next one is written, a crash can tear only the last.
	if l.sync {
		if err := durable.SyncData(f); err != nil {
			return err
		}
	}

	// A rollback between the check above and the write has left a gap, which the new record would hide from now on.
	if err := l.checkOpenFile(); err != nil {
		return err
	}
	l.lastFile, l.lastOffset = f, l.used
	l.lastHeader = [headerSize]byte(b)
	l.used += int64(len(b))
	isDeleted, err := l.checkNamedFile()
	if err == nil && isDeleted {
		err = l.RestoreDeletedFiles()
	}
	return cmp.Or(err, failpoint.Pass("wal/synced"))
}

// CheckUnchanged returns durable.ErrChanged if the file that Replay would read lacks the latest record. It opens that
// file anew, because another may have taken the place of the open one. That also makes an NFS client ask its server.
// A deleted file is no error, because the records in the caller's memory can still be saved.
func (l *Log) CheckUnchanged() error {
	_, err := l.checkNamedFile()
	return err
}

func (l *Log) checkNamedFile() (isDeleted bool, _ error) {
	if l.lastFile == nil {
		return false, nil
	}
	f, err := l.dir.Open(l.lastFile.Name())
	if err != nil { // this is no evidence about the content
		return errors.Is(err, os.ErrNotExist), l.checkOpenFile()
	}
	defer f.Close()
	return false, durable.CheckContent(f, l.lastOffset, l.lastHeader[:])
}

// checkOpenFile is like CheckUnchanged, for the file to which the record was written.
func (l *Log) checkOpenFile() error {
	if l.lastFile == nil {
		return nil
	}
	return durable.CheckContent(l.lastFile, l.lastOffset, l.lastHeader[:])
}

// writeRecords writes b at the end of the current segment. It is idempotent.
func (l *Log) writeRecords(f *os.File, b []byte) error {
	if err := failpoint.Pass("wal/append-before"); err != nil {
		return err
	}
	if err := l.preallocate(f, l.used+int64(len(b))); err != nil {
		return err
	}
	_, err := f.WriteAt(b, l.used)
	return err
}

// preallocate extends the current file with zeros to at least size bytes.
func (l *Log) preallocate(f *os.File, size int64) error {
	for at := &l.sizes[l.number%2]; *at < size || *at%GrowthStep != 0; *at += zerosSize {
		if _, err := f.WriteAt(zeros[:], *at); err != nil {
			return err
		}
	}
	return nil
}

// Rotate seals the current segment and starts the next. The new segment overwrites the predecessor of the
// sealed one, whose records the caller must already have applied.
func (l *Log) Rotate() {
	if l.used == 0 { // the latest record is in the file that the new segment overwrites
		l.lastFile = nil
	}
	l.number++
	l.prevSize, l.used = l.used, 0
}

// CurrentSegment returns the number of the current segment, and its size in bytes.
func (l *Log) CurrentSegment() (number uint64, size int64) { return l.number, l.used }

// Close closes the log files without removing them.
func (l *Log) Close() (err error) {
	for _, f := range l.files {
		if f != nil {
			err = errors.Join(err, f.Close())
		}
	}
	return err
}

// RemoveFiles deletes the files of the log. The caller must not append afterwards.
func (l *Log) RemoveFiles() error { return removeFiles(l.dir, l.path) }

// RemoveFiles deletes the files of a log that is not open. It ignores missing files.
func RemoveFiles(path string) error { return removeFiles(durable.Dir{}, path) }

func removeFiles(dir durable.Dir, path string) (err error) {
	for _, name := range FilePaths(path) {
		err = errors.Join(err, dir.Remove(name))
	}
	return err
}
