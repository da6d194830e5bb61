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
func (a *App) TrapSignals() (release func() error) {
	parent, signals := a.Ctx, make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	ctx, cancel := context.WithCancel(parent)
	a.Ctx, a.Signals = ctx, signals
	result := make(chan error, 1)
	go func() {
		select {
		case <-signals:
			signal.Stop(signals)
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
