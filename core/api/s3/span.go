package s3

import (
	"errors"
	"net/http"
	"strconv"
	"strings"

	"granary/core/store/object"
)

// readSpan is the portion of an object that a read requests: the whole object, one part, or a byte range.
type readSpan struct {
	part        int   // part number, or 0
	ranged      bool  // first and last are valid
	first, last int64 // inclusive; first < 0 selects the last -first bytes; last < 0 reads to the end
}

// extent is a readSpan resolved to an offset and length within a specific object.
type extent struct {
	off, length int64
	partial     bool
	sums        []object.Checksum // checksums of the part, if a part was requested
}

// parseRange parses a Range header. A malformed range, an unknown unit or multiple ranges select the whole
// object (RFC 9110).
func parseRange(value string) (s readSpan) {
	spec, ok := strings.CutPrefix(strings.TrimSpace(value), "bytes=")
	if !ok || strings.IndexByte(spec, ',') >= 0 {
		return readSpan{}
	}
	from, to, ok := strings.Cut(strings.TrimSpace(spec), "-")
	if !ok {
		return readSpan{}
	}
	from, to = strings.TrimSpace(from), strings.TrimSpace(to)
	first, ok1 := parseOffset(from)
	last, ok2 := parseOffset(to)
	switch {
	case ok1 && ok2 && first <= last:
		return readSpan{ranged: true, first: first, last: last}
	case ok1 && to == "":
		return readSpan{ranged: true, first: first, last: -1}
	case ok2 && from == "" && last == 0: // an empty suffix is never satisfiable
		return readSpan{ranged: true, first: maxOffset, last: -1}
	case ok2 && from == "":
		return readSpan{ranged: true, first: -last, last: -1}
	}
	return readSpan{}
}

const maxOffset = 1<<63 - 1

// parseOffset parses a non-negative decimal number. Values that overflow int64 become maxOffset.
func parseOffset(s string) (int64, bool) {
	if s == "" {
		return 0, false
	}
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return 0, false
		}
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if errors.Is(err, strconv.ErrRange) {
		return maxOffset, true
	}
	return n, err == nil
}

// parseSpan parses the Range header or the parsePartNumber parameter of a read.
func (c *call) parseSpan() (readSpan, error) {
	value, ok := c.params.lookup("partNumber")
	if !ok {
		if ranges := c.headers["Range"]; len(ranges) == 1 {
			return parseRange(ranges[0]), nil
		}
		return readSpan{}, nil
	}
	if len(c.headers["Range"]) > 0 {
		return readSpan{}, newError("InvalidRequest", "The Range header and the partNumber parameter cannot be "+
			"combined.")
	}
	n, err := parsePartNumber(value)
	return readSpan{part: n}, err
}

// parsePartNumber parses a part number between 1 and object.PartMax.
func parsePartNumber(value string) (int, error) {
	n, ok := parseOffset(value)
	if !ok || n < 1 || n > object.PartMax {
		return 0, invalidArgument("partNumber", sanitizeForMessage(value),
			"The part number must be between 1 and 10000.")
	}
	return int(n), nil
}

// getOptions returns the options for a Get, including the position at which reading will start.
func (c *call) getOptions(s readSpan) object.GetOptions {
	o := object.GetOptions{Offset: s.first, Part: s.part, SSEC: c.ssec, Version: c.version}
	if s.first == maxOffset {
		o.Offset = 0
	}
	return o
}

// extentIn resolves the span against an object of the given size.
func (s readSpan) extentIn(o Object, size int64) (extent, error) {
	if s.part > 0 {
		var off int64
		for _, p := range o.Parts() {
			if p.Number == s.part {
				return extent{off: off, length: p.Size, partial: p.Size > 0, sums: p.Checksums}, nil
			}
			off += p.Size
		}
		return extent{}, newError("InvalidPartNumber", "")
	}
	return s.extentInSize(size)
}

// extentInSize resolves a span that does not select a part against an object size.
func (s readSpan) extentInSize(size int64) (extent, error) {
	if !s.ranged {
		return extent{length: size}, nil
	}
	first, last := s.first, s.last
	if first < 0 {
		if size == 0 {
			return extent{}, nil // S3 returns 200 for a suffix range of an empty object
		}
		first = max(size+first, 0)
	}
	if first >= size {
		return extent{}, newError("InvalidRange", "").withDetail("ActualObjectSize", itoa(size))
	}
	if last < 0 || last >= size {
		last = size - 1
	}
	return extent{off: first, length: last - first + 1, partial: true}, nil
}

// extentStatus returns the HTTP status for a response with this extent, and sets Content-Range for a partial
// response.
func (c *call) extentStatus(e extent, size int64) int {
	if !e.partial {
		return http.StatusOK
	}
	c.setHeader("Content-Range", "bytes "+itoa(e.off)+"-"+itoa(e.off+e.length-1)+"/"+itoa(size))
	return http.StatusPartialContent
}
