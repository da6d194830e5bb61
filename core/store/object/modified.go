package object

import (
	"slices"
	"strconv"
	"time"

	"granary/core/lib/hlc"
)

// headerModified is the name under which an upload's row stores UploadOptions.Modified among its headers. No
// object has this header, and no caller sees it.
const headerModified = "modified"

// withUploadDate returns the headers to store in the row of an upload with the given UploadOptions.Modified.
func withUploadDate(headers []Header, date int64) []Header {
	if date == 0 {
		return headers
	}
	return append(slices.Clip(headers), Header{headerModified, strconv.FormatInt(date, 10)})
}

// cutUploadDate is the inverse of withUploadDate.
func cutUploadDate(headers []Header) (rest []Header, date int64) {
	i := slices.IndexFunc(headers, func(h Header) bool { return h.Name == headerModified })
	if i < 0 {
		return headers, 0
	}
	date, _ = strconv.ParseInt(headers[i].Value, 10, 64) // written by withUploadDate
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
