package s3

import (
	"errors"
	"net/http"
	"strconv"
	"strings"

	"granary/core/store/object"
)

// requestedRange is the portion of an object that a read requests: the whole object, one part, or a byte range.
type requestedRange struct {
	part        int   // part number, or 0
	ranged      bool  // first and last are valid
	first, last int64 // inclusive; first < 0 selects the last -first bytes; last < 0 reads to the end
}

// byteRange is the offset and length of the bytes to send: a requestedRange resolved against a specific
// object.
type byteRange struct {
	off, length int64
	partial     bool
	sums        []object.Checksum // checksums of the part, if a part was requested
}

// parseRange parses a Range header. A malformed range, an unknown unit or multiple ranges select the whole
// object (RFC 9110).
func parseRange(value string) (s requestedRange) {
	spec, ok := strings.CutPrefix(strings.TrimSpace(value), "bytes=")
	if !ok || strings.IndexByte(spec, ',') >= 0 {
		return requestedRange{}
	}
	from, to, ok := strings.Cut(strings.TrimSpace(spec), "-")
	if !ok {
		return requestedRange{}
	}
	from, to = strings.TrimSpace(from), strings.TrimSpace(to)
	first, ok1 := parseNonNegativeInt(from)
	last, ok2 := parseNonNegativeInt(to)
	switch {
	case ok1 && ok2 && first <= last:
		return requestedRange{ranged: true, first: first, last: last}
	case ok1 && to == "":
		return requestedRange{ranged: true, first: first, last: -1}
	case ok2 && from == "" && last == 0: // an empty suffix is never satisfiable
		return requestedRange{ranged: true, first: maxOffset, last: -1}
	case ok2 && from == "":
		return requestedRange{ranged: true, first: -last, last: -1}
	}
	return requestedRange{}
}

const maxOffset = 1<<63 - 1

// parseNonNegativeInt parses a non-negative decimal number. Values that overflow int64 become maxOffset.
func parseNonNegativeInt(s string) (int64, bool) {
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

// parseRequestedRange parses the Range header or the partNumber query parameter of a read.
func (c *request) parseRequestedRange() (requestedRange, error) {
	value, ok := c.params.lookup("partNumber")
	if !ok {
		if ranges := c.headers["Range"]; len(ranges) == 1 {
			return parseRange(ranges[0]), nil
		}
		return requestedRange{}, nil
	}
	if len(c.headers["Range"]) > 0 {
		return requestedRange{}, newError("InvalidRequest", "The Range header and the partNumber parameter cannot be "+
			"combined.")
	}
	n, err := parsePartNumber(value)
	return requestedRange{part: n}, err
}

// parsePartNumber parses a part number between 1 and object.PartMax.
func parsePartNumber(value string) (int, error) {
	n, ok := parseNonNegativeInt(value)
	if !ok || n < 1 || n > object.PartMax {
		return 0, invalidArgument("partNumber", sanitizeForMessage(value),
			"The part number must be between 1 and 10000.")
	}
	return int(n), nil
}

// objectGetOptions returns the options for Objects.Get, including the offset or part at which reading will
// start.
func (c *request) objectGetOptions(s requestedRange) object.GetOptions {
	o := object.GetOptions{Offset: s.first, Part: s.part, SSEC: c.ssec, Version: c.version, Ranged: s.ranged}
	if s.first == maxOffset {
		o.Offset = 0
	}
	return o
}

// resolveInObject converts the requested range or part number to an offset and length in an object of the
// given size.
func (s requestedRange) resolveInObject(o Object, size int64) (byteRange, error) {
	if s.part > 0 {
		var off int64
		for _, p := range o.Parts() {
			if p.Number == s.part {
				return byteRange{off: off, length: p.Size, partial: p.Size > 0, sums: p.Checksums}, nil
			}
			off += p.Size
		}
		return byteRange{}, newError("InvalidPartNumber", "").addDetail("PartNumberRequested", itoa(int64(s.part))).
			addDetail("ActualPartCount", itoa(int64(len(o.Parts()))))
	}
	return s.resolveForSize(size)
}

// resolveForSize converts a requested range, which must not select a part, to an offset and length in an
// object of the given size.
func (s requestedRange) resolveForSize(size int64) (byteRange, error) {
	if !s.ranged {
		return byteRange{length: size}, nil
	}
	first, last := s.first, s.last
	if first < 0 {
		if size == 0 {
			return byteRange{}, nil // S3 returns 200 for a suffix range of an empty object
		}
		first = max(size+first, 0)
	}
	if first >= size {
		return byteRange{}, newError("InvalidRange", "").addDetail("ActualObjectSize", itoa(size))
	}
	if last < 0 || last >= size {
		last = size - 1
	}
	return byteRange{off: first, length: last - first + 1, partial: true}, nil
}

// setContentRange sets the Content-Range header if e covers only part of the object. It returns the HTTP
// status to send: 206 in that case, and 200 otherwise.
func (c *request) setContentRange(e byteRange, size int64) int {
	if !e.partial {
		return http.StatusOK
	}
	c.setHeader("Content-Range", "bytes "+itoa(e.off)+"-"+itoa(e.off+e.length-1)+"/"+itoa(size))
	return http.StatusPartialContent
}
