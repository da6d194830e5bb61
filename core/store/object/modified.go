package object

import ()

// chooseExplicitDate returns the explicit date of a new version, given the one that the writer requested or 0. If a
// wrong clock has left the timestamps far in the future, every version needs one.
func (s *Store) chooseExplicitDate(requested int64) int64 {
	if date, ok := s.clock.DateBehindStamps(); ok && requested == 0 {
		return date.Unix()
	}
	return requested
}
