package app

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
)

// errInterrupted is returned when a signal stops a command before its node is serving.
var errInterrupted = errors.New("stopped by a signal before the node was ready; its stored data is intact")

// TrapSignals makes SIGINT and SIGTERM cancel a.ctx, so that a node that is still starting shuts down
// cleanly. release restores the context and returns errInterrupted if a signal arrived. Otherwise, later
// signals are queued in a.signals for the running node.
//
// From then on, the process also outlives the reader of its output. Ignoring SIGPIPE instead would be inherited.
func (a *App) TrapSignals() (release func() error) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	parent, signals := a.Ctx, make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	firstSignal := make(chan os.Signal, 1)
	signal.Notify(firstSignal, syscall.SIGINT, syscall.SIGTERM)
	a.firstSignal = firstSignal
	ctx, cancel := context.WithCancel(parent)
	a.Ctx, a.Signals = ctx, signals
	result := make(chan error, 1)
	go func() {
		select {
		case <-signals:
			signal.Stop(signals)
			signal.Stop(firstSignal)
			result <- errInterrupted
			cancel()
		case <-ctx.Done():
			result <- nil
		}
	}()

	return func() error {
		cancel()
		a.Ctx = parent
		return <-result
	}
}

// UntrapSignals lets SIGINT and SIGTERM terminate the process again, and reports whether one of them has arrived since
// TrapSignals. A process that replaces itself must call it first, or it would lose that signal.
func (a *App) UntrapSignals() (wasSignaled bool) {
	signal.Stop(a.firstSignal) // this waits for the signals that the runtime is still delivering
	signal.Reset(syscall.SIGINT, syscall.SIGTERM)
	return len(a.firstSignal) > 0
}
