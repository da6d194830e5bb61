package wal

import (
	"encoding/binary"
	"errors"
	"os"
)

// Salvage calls f for every intact record of a damaged log, including those behind the damage. The order of the
// segments is unspecified. If the position is unknown, id must be 0. Salvage then reads the segment that each file
// starts with, which may already have been applied.
//
// Errors: file system errors, after the readable records have been passed to f.
func Salvage(path string, id, applied uint64, f func(record []byte)) (failed error) {
	for n := applied + 1; n <= applied+2; n++ {
		b, err := os.ReadFile(segmentPath(path, n)) // after an I/O error, b holds the bytes before it
		if !errors.Is(err, os.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
		if len(b) < headerSize {
			continue
		}

		// A CRC is linear, so assuming the wrong segment changes the checksums of all headers by the same
		// amount. The first header reveals it.
		s, le := segmentID{id, n}, binary.LittleEndian
		var correction uint32
		if id == 0 {
			correction = le.Uint32(b[8:]) ^ s.headerChecksum(0, le.Uint32(b), le.Uint32(b[4:]))
		}
		for offset := int64(0); offset < int64(len(b)); {
			payload, next := s.readCorrectedRecord(b, offset, correction)
			if payload != nil && offset > 0 { // the first record belongs to the log itself
				f(payload)
			}
			offset = max(next, offset+align)
		}
	}
	return failed
}
