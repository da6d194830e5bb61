//go:build !linux

package inbound

import "net"

// limitUnsent is a no-op: only Linux is known to need the limit.
func limitUnsent(net.Conn) {}
