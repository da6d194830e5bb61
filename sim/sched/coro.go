package sched

import (
	"iter"
	"runtime"
	"time"
)

// coro is a pooled coroutine that executes one task at a time and is reused when the task finishes.
type coro struct {
	next  func() (struct{}, bool)
	stop  func()
	yield func(struct{}) bool
	task  *task
}

// task is a simulated goroutine.
type task struct {
	id           uint64
	name         string
	env          *Env
	co           *coro
	f            func()
	ready        bool // in the ready queue
	running      bool
	done         bool
	locks        int // number of locks the task holds
	steps        int // runtime calls since the task last blocked
	waitingSince time.Duration
	prev, next   *task // links in the Env's task list
}

// taskList holds the running tasks of an Env, oldest first.
type taskList struct{ first, last *task }

func (l *taskList) add(t *task) {
	t.prev = l.last
	if l.last == nil {
		l.first = t
	} else {
		l.last.next = t
	}
	l.last = t
}

func (l *taskList) remove(t *task) {
	if t.prev == nil {
		l.first = t.next
	} else {
		t.prev.next = t.next
	}
	if t.next == nil {
		l.last = t.prev
	} else {
		t.next.prev = t.prev
	}
}

func (s *Sched) spawnTask(e *Env, name string, f func()) {
	s.taskSeq++
	t := &task{id: s.taskSeq, name: name, env: e, f: f, waitingSince: s.now}
	e.tasks.add(t)
	s.trace.addEvent(s, "spawn", t.id, e.index)
	s.makeReady(t)
}

func (s *Sched) makeReady(t *task) {
	t.ready = true
	if t.env.paused {
		t.env.deferred = append(t.env.deferred, t)
		return
	}
	s.ready.push(t)
}

// resumeTask runs t until it parks or finishes.
func (s *Sched) resumeTask(t *task) {
	if t.co == nil {
		t.co = s.acquireCoro()
		t.co.task = t
	}
	s.trace.addEvent(s, "run", uint64(s.now), t.id, t.env.index)
	t.ready = false
	t.running = true
	t.steps = 0
	s.cur = t
	if s.opts.OnSwitch != nil {
		s.opts.OnSwitch(t.env)
		defer s.opts.OnSwitch(nil)
	}
	t.co.next()
	s.cur = nil
	t.running = false
	if t.done {
		t.env.tasks.remove(t)
		t.co.task = nil
		s.idle = append(s.idle, t.co)
	}
}

func (s *Sched) acquireCoro() *coro {
	if n := len(s.idle); n > 0 {
		c := s.idle[n-1]
		s.idle = s.idle[:n-1]
		return c
	}
	c := &coro{}
	c.next, c.stop = iter.Pull(func(yield func(struct{}) bool) {
		c.yield = yield
		for {
			s.runTask(c.task)
			if !yield(struct{}{}) {
				return
			}
		}
	})
	return c
}

func (s *Sched) runTask(t *task) {
	defer func() {
		if v := recover(); v != nil {
			t.done = true
			s.failWithPanic(t, v)
		}
	}()
	t.f()
	t.done = true
}

// parkTask returns control to the scheduler until t is resumed. It never returns if t is killed.
func (s *Sched) parkTask(t *task) {
	t.waitingSince = s.now
	if !t.co.yield(struct{}{}) {
		runtime.Goexit()
	}
}

// killTask terminates t at the point where it is parked and runs its deferred functions. These have no
// external effect, because the node is already marked dead.
func (s *Sched) killTask(t *task) {
	if t.ready {
		s.ready.remove(t)
	}
	t.env.tasks.remove(t)
	if t.co == nil {
		return
	}
	prev := s.cur
	s.cur = t
	t.co.terminate()
	s.cur = prev
}

// terminate stops the coroutine from a helper goroutine, because Goexit in a coroutine also terminates the
// goroutine that stops it.
func (c *coro) terminate() {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		c.stop()
	}()
	<-ended
}

// exitTask terminates the current task and runs its deferred functions.
func exitTask() { runtime.Goexit() }

// signalChan is the return type of context.Context.Done.
type signalChan = <-chan struct{}

// lazyDoneChan is a lazily allocated channel that is closed at most once.
type lazyDoneChan struct{ ch chan struct{} }

func (c *lazyDoneChan) channel(raised bool) signalChan {
	if c.ch == nil {
		c.ch = make(chan struct{})
		if raised {
			close(c.ch)
		}
	}
	return c.ch
}

func (c *lazyDoneChan) closeIfAllocated() {
	if c.ch != nil {
		close(c.ch)
	}
}
