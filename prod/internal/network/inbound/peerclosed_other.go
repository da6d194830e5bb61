//go:build !linux

package inbound

import "net"

// hasPeerClosed is implemented only for Linux.
func hasPeerClosed(net.Conn) bool { return false }
