package backup

import (
	"sync"
)

// A restore transfers about 128 MiB of large objects at a time, or a single larger one.
const (
	inFlightUnitBytes = 8 << 20
	inFlightUnitsMax  = 16
)

// inFlightLimit limits the total size of the objects that are being restored. On a slow line, many large objects would
// all take hours: an interruption would waste all of that, and a node refuses an upload that takes over 12 hours.
type inFlightLimit struct {
	mu    sync.Mutex // held while units are acquired, so that two callers cannot each hold half of what they need
	units chan struct{}
}

// acquire waits until an object of the given size in bytes may begin. Small objects never wait.
func (l *inFlightLimit) acquire(size int64) (release func()) {
	count := min(size/inFlightUnitBytes, inFlightUnitsMax)
	if count <= 0 {
		return func() {}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.units == nil {
		l.units = make(chan struct{}, inFlightUnitsMax)
	}
	for range count {
		l.units <- struct{}{}
	}
	return func() {
		for range count {
			<-l.units
		}
	}
}
