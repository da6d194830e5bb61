package repository

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"runtime"
	"syscall"
)

// fileLock is an exclusive lock on a file or directory, which ends with the process.
type fileLock struct{ file *os.File }

// lockFile takes ownership of f, and locks it.
func lockFile(f *os.File) (io.Closer, error) {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = ErrLocked
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return fileLock{f}, nil
}

// Close releases the lock, even if a child process that is starting shares the descriptor.
func (l fileLock) Close() error {
	return errors.Join(syscall.Flock(int(l.file.Fd()), syscall.LOCK_UN), l.file.Close())
}

// lockName locks a name against all users of this machine. On Linux it binds an abstract socket, because a service has
// a private /tmp, and a container may have no writable directory.
func lockName(name string) (io.Closer, error) {
	name = fmt.Sprintf("granary-backup-%.16x", sha256.Sum256([]byte(name)))
	if runtime.GOOS == "linux" {
		socket, err := net.Listen("unix", "@"+name)
		if errors.Is(err, syscall.EADDRINUSE) {
			return nil, fmt.Errorf("%w: find its process with sudo ss -xap | grep @%s", ErrLocked, name)
		}
		return socket, err
	}
	f, err := os.OpenFile("/tmp/"+name, os.O_RDONLY|os.O_CREATE|os.O_EXCL, 0o444)
	if errors.Is(err, fs.ErrExist) {
		f, err = os.OpenFile("/tmp/"+name, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	} else if err == nil {
		f.Chmod(0o444) // despite the umask; a failure only keeps other users out
	}
	if err != nil {
		return nil, err
	}
	return lockFile(f)
}
