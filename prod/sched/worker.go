package sched

import (
	"runtime"
	"sync"
)

// idleMax bounds the goroutines that wait for a task.
const idleMax = 128

// Spawn implements rt.Env. A goroutine runs one task after the other: a new one would spend a tenth of a
// small request on growing its stack.
func (e *Env) Spawn(_ string, f func()) {
	e.tasks.Add(1)
	if worker := e.idle.pop(); worker != nil {
		worker <- f
		return
	}
	go e.work(f)
}

func (e *Env) work(f func()) {
	growStack(false)
	next := make(chan func(), 1)
	for ; f != nil; f = <-next {
		e.run(f)
		if !e.idle.push(next) {
			return
		}
	}
}

// growStack makes the stack 16 KiB at once, while it is empty. Growing in steps, deep in a request, took a
// quarter of the CPU of a burst of requests. The frame is never used, so it touches no memory.
//
//go:noinline
func growStack(use bool) {
	if use {
		var frame [12 << 10]byte
		runtime.KeepAlive(&frame)
	}
}

func (e *Env) run(f func()) {
	defer e.tasks.Done()
	defer e.Watch()
	f()
}

// idleWorkers is a stack of the channels at which goroutines wait for a task.
type idleWorkers struct {
	mu     sync.Mutex
	stack  []chan func()
	closed bool
}

// pop returns the worker that ran last, nil if there is none.
func (w *idleWorkers) pop() (worker chan func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := len(w.stack); n > 0 {
		worker, w.stack = w.stack[n-1], w.stack[:n-1]
	}
	return worker
}

// push reports whether the worker was added.
func (w *idleWorkers) push(worker chan func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.stack) == idleMax {
		return false
	}
	w.stack = append(w.stack, worker)
	return true
}

// close ends the workers, now or when their task has ended.
func (w *idleWorkers) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, worker := range w.stack {
		close(worker)
	}
	w.stack, w.closed = nil, true
}
