package quota

import (
	"errors"
	"fmt"
)

// ErrExceeded matches every *ExceededError and *TrashFullError in errors.Is.
var ErrExceeded = errors.New("quota exceeded")

// ExceededError reports that a write was refused because it would exceed a quota.
type ExceededError struct {
	Subject string // holder of the quota, such as "bucket photos"
	Unit    string // "bytes" or "objects"
	// Quota is the limit, Used is the current usage, and Requested is the amount that the write would add.
	Quota, Used, Requested int64
}

// Error names the holder of the quota, the limit, the current usage and the requested amount.
func (e *ExceededError) Error() string {
	return fmt.Sprintf("the quota of %s is %d %s: %d are in use, and this would add %d", e.Subject, e.Quota,
		e.Unit, e.Used, e.Requested)
}

// Is reports whether target is ErrExceeded.
func (e *ExceededError) Is(target error) bool { return target == ErrExceeded }

// TrashFullError reports that a write was refused because the trash of a place has no room.
type TrashFullError struct {
	Place           string
	Allowance, Used int64 // in bytes
}

// Error states the usage of the trash, and the remedy.
func (e *TrashFullError) Error() string {
	state := "is full"
	if e.Used < e.Allowance {
		state = "is too full for this change"
	}
	return fmt.Sprintf("the trash of place %s %s: its allowance is %d bytes, and %d are in use; empty the trash, or "+
		"wait until its files expire", e.Place, state, e.Allowance, e.Used)
}

// Is reports whether target is ErrExceeded.
func (e *TrashFullError) Is(target error) bool { return target == ErrExceeded }
