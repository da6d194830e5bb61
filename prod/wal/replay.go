package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
)

// ErrDamaged means that a log lacks records that were durable.
var ErrDamaged = errors.New("damaged log")

// Replay calls f for the records of log id, in order, after those of segment applied and all before it. f may
// keep the slices. A log without files, or of another id, has no records. Replay changes nothing.
//
// Errors: ErrDamaged; of f and the file system.
func Replay(path string, id, applied uint64, f func(record []byte) error) error {
	var end int64 // of the segment before, in bytes
	for n := applied + 1; n <= applied+2; n++ {
		b, err := os.ReadFile(fileOf(path, n))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		s := segment{id, n}
		first, next := s.read(b, 0)
		switch {
		case first == nil:
			next = 0 // for replay to look whether records follow
		case len(first) < 8:
			return fmt.Errorf("%w: %s: segment %d begins with %d bytes", ErrDamaged, path, n, len(first))
		case n == applied+2 && int64(binary.LittleEndian.Uint64(first)) != end:
			return fmt.Errorf("%w: %s: segment %d ends at %d, but had %d bytes", ErrDamaged, path, n-1, end,
				binary.LittleEndian.Uint64(first))
		}
		if end, err = s.replay(b, next, f); err != nil {
			return fmt.Errorf("%s: %w", fileOf(path, n), err)
		}
	}
	return nil
}

// replay passes the records of a segment's file from a place on to f, and returns where they end.
func (s segment) replay(b []byte, at int64, f func(record []byte) error) (end int64, err error) {
	for {
		payload, next := s.read(b, at)
		if payload == nil {
			break
		}
		if err := f(payload); err != nil {
			return at, err
		}
		at = next
	}
	for later := at + align; later < int64(len(b)); later += align {
		if payload, _ := s.read(b, later); payload != nil {
			return at, fmt.Errorf("%w: the record at %d is broken, but one at %d is whole", ErrDamaged, at,
				later)
		}
	}
	return at, nil
}

// read returns the payload of the record at a place, and the place after it; nil if there is no whole record.
func (s segment) read(b []byte, at int64) (payload []byte, next int64) {
	if int64(len(b)) < at+headerSize {
		return nil, 0
	}
	header, rest := b[at:at+headerSize], b[at+headerSize:]
	length, sum := binary.LittleEndian.Uint32(header), binary.LittleEndian.Uint32(header[4:])
	if length == 0 || uint64(length) > uint64(len(rest)) ||
		binary.LittleEndian.Uint32(header[8:]) != s.check(at, length, sum) {
		return nil, 0
	}
	payload = rest[:length:length]
	if crc32.Checksum(payload, castagnoli) != sum {
		return nil, 0
	}
	return payload, (at + headerSize + int64(length) + align - 1) &^ (align - 1)
}
