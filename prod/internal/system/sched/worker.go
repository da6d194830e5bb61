package sched

import (
	"runtime"
	"sync"
)

// idleWorkersMax is the maximum number of idle goroutines kept for reuse.
const idleWorkersMax = 128

// Spawn implements rt.Env. It reuses goroutines, because growing a new goroutine's stack would cost a tenth
// of the time of a small request.
func (e *Env) Spawn(_ string, f func()) {
	e.tasks.Add(1)
	if worker := e.idle.pop(); worker != nil {
		worker <- f
		return
	}
	go e.runWorker(f)
}

func (e *Env) runWorker(f func()) {
	growStack(false)
	next := make(chan func(), 1)
	for ; f != nil; f = <-next {
		e.runTask(f)
		if !e.idle.push(next) {
			return
		}
	}
}

// growStack grows the goroutine's stack to 16 KiB in one step, while it is still empty. Growing it
// incrementally deep inside requests took a quarter of the CPU time during a burst. The frame is never used,
// so no memory is touched.
//
//go:noinline
func growStack(use bool) {
	if use {
		var frame [12 << 10]byte
		runtime.KeepAlive(&frame)
	}
}

func (e *Env) runTask(f func()) {
	defer e.tasks.Done()
	defer e.ReportFatalPanic()
	e.guard.check()
	f()
}

// idleWorkers is a stack of the channels on which idle goroutines wait for a task.
type idleWorkers struct {
	mu     sync.Mutex
	stack  []chan func()
	closed bool
}

// pop returns the most recently used idle worker, or nil if there is none.
func (w *idleWorkers) pop() (worker chan func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := len(w.stack); n > 0 {
		worker, w.stack = w.stack[n-1], w.stack[:n-1]
	}
	return worker
}

// push adds an idle worker. It returns false if the stack is full or closed.
func (w *idleWorkers) push(worker chan func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.stack) == idleWorkersMax {
		return false
	}
	w.stack = append(w.stack, worker)
	return true
}

// close stops the idle workers. Busy workers exit when their task finishes.
func (w *idleWorkers) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, worker := range w.stack {
		close(worker)
	}
	w.stack, w.closed = nil, true
}
