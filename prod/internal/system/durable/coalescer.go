package durable

import (
	"errors"
	"sync"
)

// Coalescer coalesces concurrent calls of an expensive action, such as syncing a directory. A caller never
// gets the result of a run that started before its call.
type Coalescer struct {
	mu   sync.Mutex
	last *syncRound // the most recently started round, which may have finished
	next *syncRound // the round that new callers join; not started yet, and nil if no caller waits
}

// syncRound is one run of a Coalescer's action. err is set before done is closed.
type syncRound struct {
	done chan struct{}
	err  error
}

// errAbandoned is the result of a round whose goroutine exited inside the action.
var errAbandoned = errors.New("the task running a shared sync exited")

// Run returns the result of a run of act that started after the call. Runs do not overlap. The first
// waiting caller runs act on behalf of all callers that join before it starts.
func (s *Coalescer) Run(act func() error) error {
	s.mu.Lock()
	if r := s.next; r != nil {
		s.mu.Unlock()
		<-r.done
		return r.err
	}
	r := &syncRound{done: make(chan struct{}), err: errAbandoned}
	before := s.last
	s.next = r
	s.mu.Unlock()

	if before != nil {
		<-before.done
	}
	defer close(r.done)
	s.mu.Lock()
	s.last, s.next = r, nil // later callers join a new round
	s.mu.Unlock()
	r.err = act()
	return r.err
}
