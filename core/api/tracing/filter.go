package tracing

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"granary/core/lib/timing"
)

// Filter selects requests. A request must match all fields that are set; the zero Filter matches every request.
type Filter struct {
	Bucket string `cbor:"1,keyasint,omitempty"`
	// Prefix is a prefix of the object key or K2V partition key.
	Prefix []byte `cbor:"2,keyasint,omitempty"`
	// AccessKey is an access key ID. It also matches requests that only claim it.
	AccessKey string `cbor:"3,keyasint,omitempty"`
	// Operation is the name of an S3 or K2V operation, in any case.
	Operation string `cbor:"4,keyasint,omitempty"`
	// StatusMin and StatusMax are an inclusive range of HTTP statuses. It is ignored if StatusMax is 0.
	StatusMin int `cbor:"5,keyasint,omitempty"`
	StatusMax int `cbor:"6,keyasint,omitempty"`
	// DurationMin is the minimum duration, not counting the wait of a long poll.
	DurationMin time.Duration `cbor:"7,keyasint,omitempty"`
}

// ParseStatus parses an HTTP status such as "404", a class such as "5xx", or "errors" for 400 and above, into an
// inclusive range. It returns 0, 0 for empty text.
func ParseStatus(text string) (low, high int, err error) {
	switch text {
	case "":
		return 0, 0, nil
	case "errors":
		return 400, 599, nil
	}
	digits, width := text, 0
	if class, ok := strings.CutSuffix(text, "xx"); ok {
		digits, width = class+"00", 99
	}
	if low, err = strconv.Atoi(digits); err != nil || len(digits) != 3 || low < 100 || low > 599 {
		return 0, 0, fmt.Errorf("invalid status %.20q: want a status such as 404, a class such as 5xx, or errors", text)
	}
	return low, low + width, nil
}

func (f *Filter) matches(c *completedRequest) bool {
	e := &c.entry
	return (f.Bucket == "" || e.Bucket == f.Bucket) &&
		strings.HasPrefix(e.Object, string(f.Prefix)) &&
		(f.AccessKey == "" || e.Key == f.AccessKey) &&
		(f.Operation == "" || strings.EqualFold(e.Operation, f.Operation)) &&
		(f.StatusMax == 0 || (f.StatusMin <= e.Status && e.Status <= f.StatusMax)) &&
		c.stats.Total-c.stats.Phases[timing.Poll] >= f.DurationMin
}
