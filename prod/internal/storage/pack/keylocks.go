package pack

import "sync"

// keyLocks has a mutex for each key, which keeps compaction from moving a block while it is written or removed. The
// zero value is ready for use.
type keyLocks struct {
	held sync.Map // from a key to a channel that unlock closes
}

func (l *keyLocks) tryLock(k key) bool {
	_, isHeld := l.held.LoadOrStore(k, make(chan struct{}))
	return !isHeld
}

func (l *keyLocks) lock(k key) {
	for !l.tryLock(k) {
		if released, ok := l.held.Load(k); ok {
			<-released.(chan struct{})
		}
	}
}

func (l *keyLocks) unlock(k key) {
	released, _ := l.held.LoadAndDelete(k)
	close(released.(chan struct{}))
}
