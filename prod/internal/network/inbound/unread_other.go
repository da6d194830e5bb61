//go:build !linux

package inbound

import "net"

// limitUnreadBytes reports false, because the limit could not be lifted again on this platform.
func limitUnreadBytes(net.Conn, bool) bool { return false }

// hasUnreadBytes is implemented only for Linux. Elsewhere, every read counts as a stall.
func hasUnreadBytes(net.Conn) bool { return false }
