package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"

	"granary/prod/durable"
	"granary/prod/point"
)

const (
	headerSize = 12
	// align is the unit of places, in bytes.
	align = 4
	// growth is how much a file grows at a time, in bytes.
	growth = 1 << 20
	// zerosSize is how many zeros are written at a time. Linux caches a file in pieces of the size of its
	// first writes, and each later write and sync walks over a whole piece.
	zerosSize = 16 << 10
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeros      [zerosSize]byte
)

// segment is the part of a log with one number. Numbers begin at 1.
type segment struct{ log, number uint64 }

// check returns the checksum of a header at a place. Source: CRC-32C, RFC 3720.
func (s segment) check(at int64, length, sum uint32) uint32 {
	var b [32]byte
	binary.LittleEndian.PutUint64(b[0:], s.log)
	binary.LittleEndian.PutUint64(b[8:], s.number)
	binary.LittleEndian.PutUint64(b[16:], uint64(at))
	binary.LittleEndian.PutUint32(b[24:], length)
	binary.LittleEndian.PutUint32(b[28:], sum)
	return crc32.Checksum(b[:], castagnoli)
}

// record appends a record to b, whose start is at place 0 of the segment's file minus base. payload appends
// its payload.
func (s segment) record(b []byte, base int64, payload func([]byte) []byte) []byte {
	start := len(b)
	b = payload(append(b, zeros[:headerSize]...))
	header, body := b[start:], b[start+headerSize:]
	length, sum := uint32(len(body)), crc32.Checksum(body, castagnoli)
	binary.LittleEndian.PutUint32(header[0:], length)
	binary.LittleEndian.PutUint32(header[4:], sum)
	binary.LittleEndian.PutUint32(header[8:], s.check(base+int64(start), length, sum))
	return append(b, zeros[:-len(b)&(align-1)]...)
}

// fileOf returns the path of a segment's file.
func fileOf(path string, number uint64) string { return path + "-log" + string('0'+rune(number%2)) }

// Files returns the paths of a log's files.
func Files(path string) []string { return []string{fileOf(path, 0), fileOf(path, 1)} }

// Log is a log to append to. Not safe for concurrent use.
type Log struct {
	segment
	sync  bool
	files [2]*os.File // by the number of the segment, modulo 2
	sizes [2]int64    // of the files, in bytes
	used  int64       // of the current segment, in bytes; 0: it has no record
	last  int64       // used by the segment before
	mem   []byte
}

// memMax is how much memory for records is kept, in bytes.
const memMax = 1 << 20

// Create starts log id, empty, in new files for path. It removes those that were there: id must be new.
// Without sync, Append does not wait for the disk.
//
// Errors: those of the file system.
func Create(path string, id uint64, sync bool) (*Log, error) {
	if err := Remove(path); err != nil {
		return nil, err
	}
	l := &Log{segment: segment{id, 1}, sync: sync}
	for i, name := range Files(path) {
		f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.files[i] = f
	}
	if !sync {
		return l, nil
	}
	if err := durable.SyncFolder(filepath.Dir(path)); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Append adds a record and makes it durable. payload appends the content to a slice and returns it: at least
// one byte, and less than 4 GiB.
//
// Errors: those of the file system. The record may then be in the log or not, and nothing may follow it.
func (l *Log) Append(payload func([]byte) []byte) error {
	b := l.mem[:0]
	if l.used == 0 {
		b = l.record(b, 0, func(b []byte) []byte {
			return binary.LittleEndian.AppendUint64(b, uint64(l.last))
		})
	}
	b = l.record(b, l.used, payload)
	if cap(b) <= memMax {
		l.mem = b
	}
	if err := point.Pass("wal/append-before"); err != nil {
		return err
	}
	f := l.files[l.number%2]
	if err := l.grow(f, l.used+int64(len(b))); err != nil {
		return err
	}
	if _, err := f.WriteAt(b, l.used); err != nil {
		return err
	}
	if err := point.Pass("wal/written"); err != nil {
		return err
	}
	if l.sync {
		if err := durable.SyncData(f); err != nil {
			return err
		}
	}
	l.used += int64(len(b))
	return point.Pass("wal/synced")
}

// grow fills the current file with zeros up to size, or more.
func (l *Log) grow(f *os.File, size int64) error {
	for at := &l.sizes[l.number%2]; *at < size || *at%growth != 0; *at += zerosSize {
		if _, err := f.WriteAt(zeros[:], *at); err != nil {
			return err
		}
	}
	return nil
}

// Next seals the current segment and begins the next one. It replaces the segment before the sealed one,
// whose records must be applied.
func (l *Log) Next() {
	l.number++
	l.last, l.used = l.used, 0
}

// Segment returns the number of the current segment, and its size in bytes.
func (l *Log) Segment() (number uint64, size int64) { return l.number, l.used }

// Close releases the files, and leaves them.
func (l *Log) Close() (err error) {
	for _, f := range l.files {
		if f != nil {
			err = errors.Join(err, f.Close())
		}
	}
	return err
}

// Remove removes the files of a log. Missing ones are no error.
func Remove(path string) (err error) {
	for _, name := range Files(path) {
		if e := os.Remove(name); e != nil && !errors.Is(e, os.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}
