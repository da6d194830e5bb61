package bolt

import (
	"errors"
	"syscall"
	"testing"
)

// On FUSE, opening a file drops it from the page cache, so the frequent checks must use the descriptor of the store.
func TestChecksDoNotOpenTheTree(t *testing.T) {
	m := newModel(t, 1, fast())
	m.store.warmer.Stop()
	events, err := syscall.InotifyInit1(syscall.IN_NONBLOCK | syscall.IN_CLOEXEC)
	m.must(err)
	defer syscall.Close(events)
	_, err = syscall.InotifyAddWatch(events, m.store.path, syscall.IN_OPEN)
	m.must(err)

	m.write(5)
	m.checkpoint()
	m.store.FailIfFilesChanged()
	if _, err := syscall.Read(events, make([]byte, 4096)); !errors.Is(err, syscall.EAGAIN) {
		t.Errorf("the bbolt file was opened: %v", err)
	}
}
