package pack

import (
	"granary/prod/internal/system/durable"
)

// runSync performs a sync, unless one has failed.
func (s *Store) runSync(name string, sync func() error) error {
	if err := s.failureErr(); err != nil {
		return err
	}
	err := s.opts.RunSync(func() error { return step(name, sync) })
	if err != nil {
		s.failure.CompareAndSwap(nil, &err)
	}
	return err
}

// runPackSync is runSync for the content of a pack. A refusal for lack of space ends only that pack.
func (s *Store) runPackSync(p *pack, sync func() error) error {
	if err := s.failureErr(); err != nil {
		return err
	}
	var refusal error
	err := s.opts.RunSync(func() error {
		err := step("sync", sync)
		if durable.IsOutOfSpace(err) {
			refusal, err = err, nil
		}
		return err
	})
	if err != nil {
		s.failure.CompareAndSwap(nil, &err)
		return err
	}
	if refusal != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		p.syncErr, p.isSuspect = refusal, true
	}
	return refusal
}

func (s *Store) failureErr() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}
