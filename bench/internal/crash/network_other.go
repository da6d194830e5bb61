//go:build !linux

package crash

import (
	"context"
	"errors"
	"fmt"
)

// NetworkFaults needs the network namespaces of Linux.
func NetworkFaults(context.Context, Options) error {
	return fmt.Errorf("%w: network faults need Linux", errors.ErrUnsupported)
}

// NATFaults needs the network namespaces of Linux.
func NATFaults(context.Context, Options) error {
	return fmt.Errorf("%w: NAT needs Linux", errors.ErrUnsupported)
}

// CheckMTUBlackHole needs the network namespaces of Linux.
func CheckMTUBlackHole(context.Context, Options) error {
	return fmt.Errorf("%w: dropping packets needs Linux", errors.ErrUnsupported)
}
