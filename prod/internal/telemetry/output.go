package telemetry

import (
	"io"
	"os"
	"slices"
	"sync"
	"time"
)

// stallTimeout is how long a node waits for the reader of its log.
const stallTimeout = 2 * time.Second

// StallGuard is a writer that keeps a node working while the reader of its log has stopped reading. It is safe for
// concurrent use.
type StallGuard struct {
	Out io.Writer

	mu      sync.Mutex
	stalled chan error // receives the result of the write that has timed out; empty until then
}

// Write waits for Out for at most stallTimeout. After that, it drops everything until Out has accepted that write.
func (g *StallGuard) Write(p []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stalled != nil && len(g.stalled) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	result, line := make(chan error, 1), slices.Clone(p)
	go func() {
		_, err := g.Out.Write(line)
		result <- err
	}()
	select {
	case err := <-result:
		return len(p), err
	case <-time.After(stallTimeout):
		g.stalled = result
		return 0, os.ErrDeadlineExceeded
	}
}
