package object

import (
	"time"

	"granary/core/lib/hlc"
)

// chooseExplicitDate returns the explicit date of a new version, given the one that the writer requested or 0. If a
// wrong clock has left the timestamps far in the future, every version needs one.
func (s *Store) chooseExplicitDate(requested int64) int64 {
	if date, ok := s.clock.DateBehindStamps(); ok && requested == 0 {
		return date.Unix()
	}
	return requested
}

// modifiedTime returns the Last-Modified time of a version in UTC: its explicit date if it has one, and
// otherwise the time of its write.
func modifiedTime(explicit int64, written hlc.Stamp) time.Time {
	if explicit != 0 {
		return time.Unix(explicit, 0).UTC()
	}
	return written.Time()
}
