package diskmodel

import (
	"math"
	"strings"
)

// Range is a range of bytes on the disk. It excludes End.
type Range struct{ Start, End int64 }

// WholeDisk covers a disk of any size.
var WholeDisk = Range{0, math.MaxInt64}

// Subtract returns the parts of ranges that lie in none of removed.
func Subtract(ranges, removed []Range) []Range {
	for _, gap := range removed {
		var rest []Range
		for _, r := range ranges {
			if r.Start < gap.Start {
				rest = append(rest, Range{r.Start, min(r.End, gap.Start)})
			}
			if r.End > gap.End {
				rest = append(rest, Range{max(r.Start, gap.End), r.End})
			}
		}
		ranges = rest
	}
	return ranges
}

// Operations is a set of kinds of requests.
type Operations uint8

// The kinds of requests. A flush concerns the whole disk.
const (
	Reads Operations = 1 << iota
	Writes
	Flushes
)

// String returns a phrase such as "reads and writes".
func (o Operations) String() string {
	var names []string
	for bit, name := range []string{"reads", "writes", "flushes"} {
		if o&(1<<bit) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " and ")
}

// Fault makes requests fail with EIO if they are among its Operations and overlap one of its Ranges. It damages no
// stored data: a failed write stores the bytes before the first faulty one, and leaves the others as they were. The
// zero Fault fails nothing.
type Fault struct {
	Operations Operations
	Ranges     []Range
	// Skip is the number of such requests that succeed before the first error.
	Skip int
	// Limit is the number of errors after which the fault ends by itself. Zero means no limit.
	Limit int
}

// faultState is a Fault in progress. It is not safe for concurrent use.
type faultState struct {
	Fault
	matches int // the number of requests that have matched so far
}

// apply decides whether a request fails, and returns how many of its bytes are transferred.
func (f *faultState) apply(op Operations, request Range) (goodBytes int64, fails bool) {
	firstFaulty := request.End
	for _, r := range f.Ranges {
		if f.Operations&op != 0 && r.End > request.Start {
			firstFaulty = min(firstFaulty, max(r.Start, request.Start))
		}
	}
	if firstFaulty < request.End {
		f.matches++
		hasEnded := f.Limit > 0 && f.matches > f.Skip+f.Limit
		if f.matches > f.Skip && !hasEnded {
			return firstFaulty - request.Start, true
		}
	}
	return request.End - request.Start, false
}
