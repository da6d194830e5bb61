package wal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"granary/prod/internal/system/durable"
)

// The log is a sequence of numbered segments, which alternate between two files. A segment is sealed when the
// next one begins, and its file is reused once the caller has applied its records elsewhere. At most two
// segments are therefore unapplied. The checksum of each header covers the log's ID and the segment's number,
// so the remains of a file's earlier use are not valid records.
//
// Each record is synced before the next one is written. An invalid record at the end of the log may thus be an
// append that a crash has interrupted, and that was never acknowledged. Anywhere else it is damage.

// ErrDamaged means that durable records of a log are corrupt or missing.
var ErrDamaged = errors.New("damaged log")

// Summary accounts for the files that Replay has read.
type Summary struct {
	// Last is the last segment of which Replay has seen a record, or else the applied one.
	Last uint64
	// LastSize is the size of that segment's intact records, in bytes. It is 0 for the applied one.
	LastSize int64
	// Foreign lists the files that begin with neither a replayed segment nor an applied one. They belong to another
	// log, or to a later state of this one, and may be the only copy of their records.
	Foreign []string
	// UnusedPartErr is the first read error in a part of the files that holds no records.
	UnusedPartErr error

	contents [2][]byte // the valid bytes of the two segments after the applied one, from which Resume continues
}

// Replay calls f, in order, for each record of log id in the segments after applied, with the number of its segment. f
// may retain the slices. If the files are missing or belong to another log, there are no records. Replay does not
// modify the files.
//
// Errors: ErrDamaged, ErrUnreadable, errors from f, and file system errors.
func Replay(dir durable.Dir, path string, id, applied uint64,
	f func(segment uint64, record []byte) error) (Summary, error) {
	found := Summary{Last: applied}
	var end int64 // size of the previous segment, in bytes
	for n := applied + 1; n <= applied+2; n++ {
		// If a missing file did have a sealed segment, the comparison of sizes below reveals that.
		file, err := readLogFile(dir, segmentPath(path, n))
		if err != nil {
			return found, err
		}
		b := file.content

		// The first record of a segment is not the caller's: it holds the size of the previous segment. That
		// exposes a loss at the end of a sealed segment, which would otherwise pass for an interrupted append,
		// and leave a gap in the replayed writes. The size of a segment that has been applied no longer
		// matters.
		s := segmentID{id, n}
		first, next := s.readRecord(b, 0)
		switch {
		case first == nil:
			next = 0 // replayRecords then checks that no valid record follows
		case len(first) < 8:
			return found, fmt.Errorf("%w: %s: the first record of segment %d has only %d bytes", ErrDamaged,
				path, n, len(first))
		case n == applied+2 && int64(binary.LittleEndian.Uint64(first)) != end:
			return found, fmt.Errorf("%w: %s: segment %d ends at offset %d, but was sealed with %d bytes",
				ErrDamaged, path, n-1, end, binary.LittleEndian.Uint64(first))
		}
		if first != nil {
			found.Last = n
		} else if s.isForeign(b) {
			found.Foreign = append(found.Foreign, segmentPath(path, n))
		}

		end, err = s.replayRecords(file, next, func(record []byte) error { return f(n, record) })
		if errors.Is(err, ErrUnreadable) {
			return found, err // it names the file
		}
		if err != nil {
			return found, fmt.Errorf("%s: %w", segmentPath(path, n), err)
		}
		if found.Last == n {
			found.LastSize = end
		}
		found.UnusedPartErr = cmp.Or(found.UnusedPartErr, file.checkReadable(0, int64(len(b))))
		found.contents[n-applied-1] = b[:min(end, int64(len(b)))] // a truncated file may lack the last padding
	}
	return found, nil
}

// replayRecords calls f for each record in the segment's file, starting at offset, and returns the
// end offset. A valid record after an invalid one is ErrDamaged.
func (s segmentID) replayRecords(file logFile, offset int64, f func(record []byte) error) (end int64, err error) {
	b := file.content
	for {
		payload, next := s.readRecord(b, offset)
		if payload == nil {
			break
		}
		if err := f(payload); err != nil {
			return offset, err
		}
		offset = next
	}
	if err := s.checkEnd(file, offset); err != nil {
		return offset, err
	}
	for later := offset + align; later < int64(len(b)); later += align {
		if payload, _ := s.readRecord(b, later); payload != nil {
			return offset, fmt.Errorf("%w: the record at offset %d is corrupt, but a later one at %d is intact",
				ErrDamaged, offset, later)
		}
	}
	return offset, nil
}

// checkEnd returns ErrUnreadable unless the bytes that were read show that there is no valid record at offset. Records
// are contiguous, so the rest of the file is then unused, and need not be readable.
func (s segmentID) checkEnd(file logFile, offset int64) error {
	length, _ := s.readHeader(file.content, offset, 0)
	return file.checkReadable(offset, offset+headerSize+length)
}

// readRecord returns the payload of the record at offset and the offset of the next record. payload is nil if
// there is no valid record.
func (s segmentID) readRecord(b []byte, offset int64) (payload []byte, next int64) {
	return s.readCorrectedRecord(b, offset, 0)
}

// readCorrectedRecord is like readRecord, for a header whose checksum differs from that of segment s by correction.
func (s segmentID) readCorrectedRecord(b []byte, offset int64, correction uint32) (payload []byte, next int64) {
	length, sum := s.readHeader(b, offset, correction)
	if length == 0 {
		return nil, 0
	}
	payload = b[offset+headerSize:][:length:length]
	if crc32.Checksum(payload, castagnoli) != sum {
		return nil, 0
	}
	return payload, (offset + headerSize + length + align - 1) &^ (align - 1)
}

// readHeader returns the length and the checksum of the payload of the record at offset. The length is 0 unless the
// header is valid and the payload lies within b.
func (s segmentID) readHeader(b []byte, offset int64, correction uint32) (int64, uint32) {
	if int64(len(b)) < offset+headerSize {
		return 0, 0
	}
	header, rest := b[offset:offset+headerSize], b[offset+headerSize:]
	length, sum := binary.LittleEndian.Uint32(header), binary.LittleEndian.Uint32(header[4:])
	if length == 0 || uint64(length) > uint64(len(rest)) ||
		binary.LittleEndian.Uint32(header[8:]) != s.headerChecksum(offset, length, sum)^correction {
		return 0, 0
	}
	return int64(length), sum
}

// scanRecords calls visit for every valid record in b, including those behind invalid ones. The other arguments are as
// for readCorrectedRecord.
func (s segmentID) scanRecords(b []byte, correction uint32, visit func(payload []byte, offset, next int64)) {
	for offset := int64(0); offset < int64(len(b)); {
		payload, next := s.readCorrectedRecord(b, offset, correction)
		if payload != nil {
			visit(payload, offset, next)
		}
		offset = max(next, offset+align)
	}
}

// staleSegmentsMax is how many segments isForeign looks back. An empty segment leaves its file as it is, so the file
// may hold any earlier one. But a much greater distance means that the number of the applied segment is damaged.
const staleSegmentsMax = 1 << 16

// isForeign reports whether b, the file of a segment that has not begun, holds anything but an earlier one of its log.
func (s segmentID) isForeign(b []byte) bool {
	if len(b) < headerSize || [headerSize]byte(b) == [headerSize]byte{} {
		return false // the file was never used
	}
	for age := uint64(2); age < min(s.number, staleSegmentsMax); age += 2 {
		if first, _ := (segmentID{s.log, s.number - age}).readRecord(b, 0); first != nil {
			return false
		}
	}
	return true
}
