package layout

import "errors"

// Sentinel errors for use with errors.Is. The errors that wrap them add the values involved and a remedy.
var (
	// ErrParams indicates that a role or parameter is out of range.
	ErrParams = errors.New("invalid layout parameter")
	// ErrTooFewNodes indicates that there are fewer storage nodes than replicas.
	ErrTooFewNodes = errors.New("too few storage nodes")
	// ErrTooFewZones indicates that fewer zones have storage nodes than each partition requires.
	ErrTooFewZones = errors.New("too few zones with storage nodes")
	// ErrCapacity indicates that the capacities cannot hold even one byte per partition.
	ErrCapacity = errors.New("insufficient capacity")
	// ErrInvalid indicates that a layout version violates an invariant and must not be used.
	ErrInvalid = errors.New("invalid layout version")
)
