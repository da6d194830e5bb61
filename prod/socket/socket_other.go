//go:build !linux || race

package socket

import "net"

// Wrap returns c. The race detector must see the system calls, and only Linux has stable numbers for them.
func Wrap(c net.Conn) net.Conn { return c }
