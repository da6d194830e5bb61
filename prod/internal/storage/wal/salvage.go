package wal

import (
	"encoding/binary"
	"errors"

	"granary/prod/internal/system/durable"
)

// Salvage calls f for every intact record of a damaged log, including those behind the damage. The order of the
// segments is unspecified. If the position is unknown, id must be 0. Salvage then reads the segment that each file
// starts with, which may already have been applied.
//
// Errors: ErrUnreadable and file system errors, after the readable records have been passed to f.
func Salvage(path string, id, applied uint64, f func(record []byte)) (failed error) {
	for n := applied + 1; n <= applied+2; n++ {
		file, err := readLogFile(durable.Dir{}, segmentPath(path, n))
		b := file.content
		failed = errors.Join(failed, err, file.checkReadable(0, int64(len(b))))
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
		s.scanRecords(b, correction, func(payload []byte, offset, _ int64) {
			if offset > 0 { // the first record belongs to the log itself
				f(payload)
			}
		})
	}
	return failed
}
