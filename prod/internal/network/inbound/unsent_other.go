//go:build !linux

package inbound

import "net"

// limitUnsentBytes is a no-op: only Linux is known to need the limit.
func limitUnsentBytes(net.Conn) {}
