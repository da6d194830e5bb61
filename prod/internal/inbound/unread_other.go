//go:build !linux

package inbound

import "net"

// limitUnreadBytes reports false, because the limit could not be lifted again on this platform.
func limitUnreadBytes(net.Conn, bool) bool { return false }
