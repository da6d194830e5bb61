package pack

import "granary/prod/internal/system/durable"

// syncer performs the syncs of the packs and their directory that follow Open, and refuses all of them once one has
// failed. It needs no lock of its own.
type syncer struct {
	opts    *Options
	catalog *catalog

	failure durable.AtomicError // set by the first failed sync
}

// runSync performs a sync between the failpoints of a step, unless one has failed.
func (s *syncer) runSync(name string, sync func() error) error {
	return s.runUnlessFailed(func() error { return step(name, sync) })
}

func (s *syncer) runUnlessFailed(sync func() error) error {
	if err := s.failure.Get(); err != nil {
		return err
	}
	err := s.opts.RunSync(sync)
	if err != nil {
		s.failure.CompareAndSwap(nil, &err)
	}
	return err
}

// runPackSync is runSync for the content of a pack. A refusal for lack of space ends only that pack.
func (s *syncer) runPackSync(p *pack, sync func() error) error {
	var refusal error
	err := s.runUnlessFailed(func() error {
		err := step("sync", sync)
		if durable.IsOutOfSpace(err) {
			refusal, err = err, nil
		}
		return err
	})
	if err != nil {
		return err
	}
	if refusal != nil {
		s.catalog.mu.Lock()
		defer s.catalog.mu.Unlock()
		p.syncErr, p.isSuspect = refusal, true
	}
	return refusal
}
