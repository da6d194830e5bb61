package repository

import (
	"errors"
	"fmt"
	"net"
	"syscall"
)

// explainLockHolder returns ErrLocked with the process that has bound an abstract socket. Such a socket has no
// permissions, so the process may be anybody's.
func explainLockHolder(address string) error {
	peer, err := readPeerCredentials(address)
	if err != nil || peer.Pid == 0 { // it does not listen, or is in another PID namespace
		return fmt.Errorf("%w: find its process with sudo ss -xap | grep %s", ErrLocked, address)
	}
	return fmt.Errorf("%w: process %d of user %d holds the lock", ErrLocked, peer.Pid, peer.Uid)
}

func readPeerCredentials(address string) (peer *syscall.Ucred, err error) {
	conn, err := net.Dial("unix", address) // a full backlog is an error, so this cannot block
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return nil, err
	}
	controlErr := raw.Control(func(fd uintptr) {
		peer, err = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	return peer, errors.Join(controlErr, err)
}
