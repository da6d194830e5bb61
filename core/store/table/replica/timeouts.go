package replica

import "time"

const (
	// WriteTimeout is the deadline of a write whose context has none, and the longest deadline of any write.
	WriteTimeout = 10 * time.Second
	// ReadTimeout is the deadline of a read whose context has none.
	ReadTimeout = 10 * time.Second
)
