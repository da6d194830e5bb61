package object

import (
	"slices"
	"strconv"
	"time"

	"granary/core/lib/hlc"
)

// headerModified carries an explicit modification date, in Unix seconds, among the headers of a write or a
// multipart upload. The commit moves it to version.Modified, so no object has it and no copy inherits it.
const headerModified = "modified"

// WithModified returns the headers for a write whose object has the given modification date, in Unix seconds.
// The date is only displayed and used by lifecycle rules: it never orders writes. Zero means the time of the
// write.
func WithModified(headers []Header, date int64) []Header {
	if date == 0 {
		return headers
	}
	return append(slices.Clip(headers), Header{headerModified, strconv.FormatInt(date, 10)})
}

// extractModified is the inverse of WithModified.
func extractModified(headers []Header) (rest []Header, date int64) {
	i := slices.IndexFunc(headers, func(h Header) bool { return h.Name == headerModified })
	if i < 0 {
		return headers, 0
	}
	date, _ = strconv.ParseInt(headers[i].Value, 10, 64) // written by WithModified
	return slices.Concat(headers[:i], headers[i+1:]), date
}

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
