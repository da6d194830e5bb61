package request

import (
	"strconv"
	"strings"

	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/object"
)

// Range is the portion of an object that a read requests: the whole object, one part, or a byte range.
type Range struct {
	Part        int   // position of the part in the object, from 1; or 0
	Ranged      bool  // first and last are valid
	First, Last int64 // inclusive; first < 0 selects the last -first bytes; last < 0 reads to the end
}

// ByteRange is the offset and length of the bytes to send: a Range resolved against a specific
// object.
type ByteRange struct {
	Off, Length int64
	Partial     bool
	Sums        []object.Checksum // checksums of the part, if the bytes are exactly one part
}

// ParseRange parses a Range header. A malformed range, an unknown unit or multiple ranges select the whole
// object (RFC 9110).
func ParseRange(value string) (s Range) {
	spec, ok := strings.CutPrefix(strings.TrimSpace(value), "bytes=")
	if !ok || strings.IndexByte(spec, ',') >= 0 {
		return Range{}
	}
	from, to, ok := strings.Cut(strings.TrimSpace(spec), "-")
	if !ok {
		return Range{}
	}

	from, to = strings.TrimSpace(from), strings.TrimSpace(to)
	first, ok1 := ParseNonNegativeInt(from)
	last, ok2 := ParseNonNegativeInt(to)
	switch {
	case ok1 && ok2 && first <= last:
		return Range{Ranged: true, First: first, Last: last}
	case ok1 && to == "":
		return Range{Ranged: true, First: first, Last: -1}
	case ok2 && from == "" && last == 0: // an empty suffix is never satisfiable
		return Range{Ranged: true, First: MaxOffset, Last: -1}
	case ok2 && from == "":
		return Range{Ranged: true, First: -last, Last: -1}
	}
	return Range{}
}

// MaxOffset is the greatest offset or number that a request can specify.
const MaxOffset = 1<<63 - 1

// ParseReadRange parses the Range header or the partNumber query parameter of a read.
func (r *Request) ParseReadRange() (Range, error) {
	value, ok := r.Params.Lookup("partNumber")
	if !ok {
		if ranges := r.Headers["Range"]; len(ranges) == 1 {
			return ParseRange(ranges[0]), nil
		}
		return Range{}, nil
	}
	if len(r.Headers["Range"]) > 0 {
		return Range{}, s3err.New("InvalidRequest", "The Range header and the partNumber parameter cannot be "+
			"combined.")
	}
	n, err := ParsePartNumber(value)
	return Range{Part: n}, err
}

// ResolveInObject converts the requested range or part number to an offset and length in an object of the
// given size. It counts the parts from 1 and ignores the numbers that they had in their upload, which may have gaps,
// because clients ask for every number up to x-amz-mp-parts-count.
func (r Range) ResolveInObject(o backend.Object, size int64) (ByteRange, error) {
	if r.Part > 0 {
		var off int64
		for i, p := range o.Parts() {
			if i+1 == r.Part {
				return ByteRange{Off: off, Length: p.Size, Partial: p.Size > 0, Sums: p.Checksums}, nil
			}
			off += p.Size
		}
		return ByteRange{}, s3err.New("InvalidPartNumber", "").AddDetail("PartNumberRequested", strconv.Itoa(r.Part)).
			AddDetail("ActualPartCount", strconv.Itoa(len(o.Parts())))
	}
	return r.resolveForSize(size)
}

// resolveForSize converts a requested range, which must not select a part, to an offset and length in an
// object of the given size.
func (r Range) resolveForSize(size int64) (ByteRange, error) {
	if !r.Ranged {
		return ByteRange{Length: size}, nil
	}
	first, last := r.First, r.Last
	if first < 0 {
		if size == 0 {
			return ByteRange{}, nil // S3 returns 200 for a suffix range of an empty object
		}
		first = max(size+first, 0)
	}
	if first >= size {
		return ByteRange{}, s3err.New("InvalidRange", "").AddDetail("ActualObjectSize", strconv.FormatInt(size, 10))
	}
	if last < 0 || last >= size {
		last = size - 1
	}
	return ByteRange{Off: first, Length: last - first + 1, Partial: true}, nil
}
