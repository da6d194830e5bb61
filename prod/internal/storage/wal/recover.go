package wal

import (
	"encoding/binary"
	"errors"

	"granary/prod/internal/system/durable"
)

// Remains holds the intact records of a log that may be damaged or partly unreadable, in order.
type Remains struct {
	// Leading has the records before the first gap. They lead to a state that the writer of the log has been in.
	Leading [][]byte
	// HasGap is set if records are missing, or if an unreadable part may hold some.
	HasGap bool
	// Later has the records after the first gap. They may depend on missing ones.
	Later [][]byte
}

// ReadRemains is like Replay, but continues behind damaged and unreadable records.
//
// Errors: those of the file system, except for read errors of single pages.
func ReadRemains(path string, id, applied uint64) (r Remains, _ error) {
	var previousEnd int64
	for n := applied + 1; n <= applied+2; n++ {
		file, err := readLogFile(durable.Dir{}, segmentPath(path, n))
		if err != nil {
			return r, err
		}

		s := segmentID{id, n}
		var end int64
		s.scanRecords(file.content, 0, func(payload []byte, offset, next int64) {
			r.HasGap = r.HasGap || offset != end
			end = next
			switch {
			case offset == 0: // this record belongs to the log itself, and has the size of the previous segment
				followsOn := len(payload) >= 8 && int64(binary.LittleEndian.Uint64(payload)) == previousEnd
				r.HasGap = r.HasGap || (n == applied+2 && !followsOn)
			case r.HasGap:
				r.Later = append(r.Later, payload)
			default:
				r.Leading = append(r.Leading, payload)
			}
		})
		r.HasGap = r.HasGap || s.checkEnd(file, end) != nil
		previousEnd = end
	}
	return r, nil
}

// Rewrite replaces the log at path with one from which Replay, given the same id and applied, returns the records. It
// syncs nothing, so it suits only a temporary copy of a store.
func Rewrite(path string, id, applied uint64, records [][]byte) error {
	l, err := Create(durable.Dir{}, path, id, false)
	if err != nil {
		return err
	}
	l.number = applied + 1
	for _, record := range records {
		if err := l.Append(func(b []byte) []byte { return append(b, record...) }); err != nil {
			return errors.Join(err, l.Close())
		}
	}
	return l.Close()
}
