package datadir

import (
	"errors"

	"granary/prod/internal/durable"
)

// IsDiskFailure reports whether an error from starting or stopping a node was caused by a failed sync.
func IsDiskFailure(err error) bool { return errors.Is(err, durable.ErrSyncFailed) }
