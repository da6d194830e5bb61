package replica

import "time"

const (
	// WriteTimeout is the default and maximum timeout of a write.
	WriteTimeout = 10 * time.Second
	// ReadTimeout is the timeout of a read if its context has no deadline.
	ReadTimeout = 10 * time.Second
)
