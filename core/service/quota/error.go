package quota

import (
	"errors"
	"fmt"
)

// ErrExceeded matches every Exceeded.
var ErrExceeded = errors.New("quota exceeded")

// Exceeded is the refusal of a write by a quota.
type Exceeded struct {
	Whose string // "bucket photos"
	Unit  string // "bytes" or "objects"
	// Quota is what is allowed, Used what is there, and More what the write would add.
	Quota, Used, More int64
}

// Error says whose quota it is, how much is used, and how much is allowed.
func (e *Exceeded) Error() string {
	return fmt.Sprintf("the quota of %s is %d %s: %d are in use, and this would add %d", e.Whose, e.Quota,
		e.Unit, e.Used, e.More)
}

// Is matches ErrExceeded.
func (e *Exceeded) Is(target error) bool { return target == ErrExceeded }
