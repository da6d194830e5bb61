// Package handover keeps listening TCP sockets open while a process replaces itself with exec. The kernel queues new
// connections in the meantime, instead of refusing them.
//
// The old process calls [Sockets.Keep] and [Sockets.Export], and the new one [Inherit] and [Sockets.Claim]. Sockets
// must be exported only to a program that claims them. Any other would hold them without knowing it, and would find
// its own addresses in use.
//
// Libraries such as tableflip start a second process beside the first. That does not suit a node, whose store only one
// process can open, and whose process ID must not change under a supervisor or in a container.
package handover

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// envPrefix starts the environment entry that lists the exported sockets as NAME=DESCRIPTOR, separated by spaces. Other
// versions of the program read it, so the format must not change. The underscore keeps it apart from settings.
const envPrefix = "_GRANARY_SOCKETS="

// firstDescriptor is the lowest descriptor that is not a standard stream.
const firstDescriptor = 3

// Sockets is a set of named listening sockets on which nobody accepts connections. The zero value is an empty set. It
// is safe for concurrent use.
type Sockets struct {
	mu   sync.Mutex
	held []socket
}

type socket struct {
	name       string
	descriptor int
}

// Keep adds the socket of a listener, which then stays open when the listener is closed. The name must contain neither
// a space nor "=".
func (s *Sockets) Keep(name string, l *net.TCPListener) error {
	raw, err := l.SyscallConn()
	if err != nil {
		return err
	}
	var duplicate int
	controlErr := raw.Control(func(fd uintptr) {
		duplicate, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, firstDescriptor)
	})
	if err := errors.Join(controlErr, err); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = append(s.held, socket{name, duplicate})
	return nil
}

// Export empties the set, and returns env with the entry from which Inherit restores it. The caller must exec or exit
// next, because a child process would inherit the sockets too.
func (s *Sockets) Export(env []string) []string {
	var entries []string
	for _, held := range s.takeAll() {
		// If the flag cannot be cleared, exec closes the socket, and the next process opens its own.
		if _, err := unix.FcntlInt(uintptr(held.descriptor), unix.F_SETFD, 0); err == nil {
			entries = append(entries, fmt.Sprintf("%s=%d", held.name, held.descriptor))
		}
	}
	return append(slices.Clip(env), envPrefix+strings.Join(entries, " "))
}

// Inherit returns the sockets that the previous process has exported, if any, and env without their entry. Later
// processes must get that environment, since the descriptors will have other uses by then. A descriptor that is not an
// inherited socket is left alone, as happens if somebody starts a process with a copy of another's environment.
func Inherit(env []string) (s *Sockets, rest []string) {
	s = new(Sockets)
	for _, variable := range env {
		entries, ok := strings.CutPrefix(variable, envPrefix)
		if !ok {
			rest = append(rest, variable)
			continue
		}
		for entry := range strings.FieldsSeq(entries) {
			name, number, _ := strings.Cut(entry, "=")
			if fd, err := strconv.Atoi(number); err == nil && isInheritedSocket(fd) {
				syscall.CloseOnExec(fd)
				s.held = append(s.held, socket{name, fd})
			}
		}
	}
	return s, rest
}

// isInheritedSocket relies on the fact that Go opens all of its own descriptors with FD_CLOEXEC.
func isInheritedSocket(fd int) bool {
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
	if err != nil || fd < firstDescriptor || flags&unix.FD_CLOEXEC != 0 {
		return false
	}
	_, err = unix.Getsockname(fd)
	return err == nil
}

// Claim empties the set. It returns a listener for each socket that is bound to the HOST:PORT that addresses has for
// its name, where port 0 matches any port. It closes the other sockets, so call it before binding any address.
func (s *Sockets) Claim(addresses map[string]string) map[string]net.Listener {
	claimed := map[string]net.Listener{}
	for _, held := range s.takeAll() {
		file := os.NewFile(uintptr(held.descriptor), held.name)
		l, err := net.FileListener(file)
		file.Close()
		if err != nil {
			continue // the caller binds the address, and reports the error if it persists
		}
		if isBoundTo(l, addresses[held.name]) {
			claimed[held.name] = l
		} else {
			l.Close()
		}
	}
	return claimed
}

// isBoundTo reports whether l is a possible result of net.Listen for a TCP address. The empty address matches nothing.
func isBoundTo(l net.Listener, address string) bool {
	bound, isTCP := l.Addr().(*net.TCPAddr)
	if !isTCP || address == "" {
		return false
	}
	wanted, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return false
	}
	if wanted.Port != 0 && wanted.Port != bound.Port {
		return false
	}
	if wanted.IP == nil || wanted.IP.IsUnspecified() { // Go listens on both IPv4 and IPv6 for any wildcard
		return bound.IP.IsUnspecified()
	}
	return wanted.IP.Equal(bound.IP) && wanted.Zone == bound.Zone
}

// Close closes the sockets that have been neither exported nor claimed, which resets their queued connections.
func (s *Sockets) Close() {
	for _, held := range s.takeAll() {
		syscall.Close(held.descriptor)
	}
}

func (s *Sockets) takeAll() []socket {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.held
	s.held = nil
	return all
}
