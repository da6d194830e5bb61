package bolt

import "sync"

// checkpointPacer keeps commits in step with the running checkpoint. A commit that finds the active layer full has to
// wait for the rest of the checkpoint, which can take a minute on a hard disk. The pacer divides that stall into many
// short waits: the first half of the layer is free, and the second is released as the checkpoint advances. Writes at
// a steady rate wait only if they would have filled the layer.
type checkpointPacer struct {
	mu        sync.Mutex
	advanced  sync.Cond
	remaining float64 // fraction of the running checkpoint; 0 if there is none
}

func newCheckpointPacer() *checkpointPacer {
	p := &checkpointPacer{}
	p.advanced.L = &p.mu
	return p
}

// begin records the start of a checkpoint. It must be followed by end, even if the checkpoint fails.
func (p *checkpointPacer) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remaining = 1
}

// setRemaining records the fraction of the checkpoint that is still to be done. It has no effect if none is running.
func (p *checkpointPacer) setRemaining(fraction float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remaining = min(p.remaining, fraction)
	p.advanced.Broadcast()
}

func (p *checkpointPacer) end() { p.setRemaining(0) }

func (p *checkpointPacer) isIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.remaining == 0
}

// awaitRoom blocks until the active layer, which is filled to the given fraction, may grow.
func (p *checkpointPacer) awaitRoom(filled float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.remaining > 0 && filled > 1-p.remaining/2 {
		p.advanced.Wait()
	}
}
