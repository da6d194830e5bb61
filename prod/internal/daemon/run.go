package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"granary/prod/internal/daemon/internal/gctune"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/system/durable"
)

// ErrRestart means that the node stopped because an operator requested a restart.
var ErrRestart = errors.New("the node was asked to restart")

// fatalError marks the errors for which IsFatal holds, and keeps their text.
type fatalError struct{ error }

// Unwrap returns the cause.
func (e fatalError) Unwrap() error { return e.error }

// IsFatal reports whether a node has failed to start or to stop because of its disk. The process should then exit with
// ExitFatal, so that its supervisor does not keep starting it on a failing drive.
func IsFatal(err error) bool {
	_, ok := errors.AsType[fatalError](err)
	return ok
}

// restartFunc returns a function that makes Run return ErrRestart. It returns nil for a --dev store, which
// has no supervisor to start it again.
func (d *Daemon) restartFunc() func() {
	if d.opts.Dev {
		return nil
	}
	return func() { d.requestStop(ErrRestart) }
}

// requestStop makes Run stop the node and return cause.
func (d *Daemon) requestStop(cause error) {
	select {
	case d.failed <- cause:
	default: // the node is already stopping
	}
}

// Run blocks until the process receives a stop signal or can no longer serve, and then stops the node. A
// second signal terminates the process immediately with exit code 128 plus the signal number. SIGHUP reopens
// the audit log for external rotation, except in a --dev store, where it means that the terminal was closed
// and stops the node.
//
// Errors: ErrRestart, a listener's error, or the error of Stop if requests were aborted or the disk has failed.
func (d *Daemon) Run(ctx context.Context) error {
	gctune.Start(d.env)
	signals := cmp.Or(d.opts.Signals, make(chan os.Signal, 2))
	hangups := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	defer signal.Stop(signals)
	defer signal.Stop(hangups)

	if d.opts.Dev {
		signal.Notify(signals, syscall.SIGHUP)
	} else {
		signal.Notify(hangups, syscall.SIGHUP)
	}

	cause := d.waitForStop(ctx, signals, hangups)
	stopped := make(chan struct{})
	defer close(stopped)
	var isRestarting atomic.Bool
	isRestarting.Store(errors.Is(cause, ErrRestart))
	go d.watchSignalsDuringStop(signals, &isRestarting, stopped)

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), StopTimeout)
	defer cancel()
	stop := d.Stop
	if errors.Is(cause, ErrRestart) && d.node.Cluster().IsInCluster() { // otherwise the node has no clients
		stop = d.stopForRestart
	}
	err := stop(ctx)
	if datadir.IsDiskFailure(err) || errors.Is(err, durable.ErrChanged) { // a requested restart must not hide that
		return fatalError{datadir.ExplainFailure(d.opts.Config, err)}
	}
	isRestartCancelled := errors.Is(cause, ErrRestart) && !isRestarting.Load()
	if cause == nil || isRestartCancelled {
		return err
	}
	return cause
}

// watchSignalsDuringStop ends the process if a signal arrives before stopped is closed. During a restart, that
// signal is the first one, so it only turns the restart into a stop.
func (d *Daemon) watchSignalsDuringStop(signals <-chan os.Signal, isRestarting *atomic.Bool, stopped <-chan struct{}) {
	for {
		select {
		case s := <-signals:
			if isRestarting.Swap(false) {
				d.log.Info("a signal has cancelled the restart, so the node will only stop")
				continue
			}
			number, _ := s.(syscall.Signal)
			fmt.Fprintln(d.opts.Log, "second signal received, stopping immediately; all acknowledged data is on disk")
			d.opts.Exit(128 + int(number))
			return
		case <-stopped:
			return
		}
	}
}

// waitForStop blocks until the node should stop. It returns the cause if the node can no longer serve.
func (d *Daemon) waitForStop(ctx context.Context, signals, hangups <-chan os.Signal) error {
	for {
		select {
		case <-hangups:
			if d.audit != nil {
				d.audit.Reopen()
			}
			d.log.Info("log files reopened", "signal", "SIGHUP")
		case <-signals:
			return nil
		case <-ctx.Done():
			return nil
		case err := <-d.failed:
			return err
		}
	}
}

// StopWithShortTimeout is like Stop with a deadline of taskTimeout. It suits a node that has no clients yet.
func (d *Daemon) StopWithShortTimeout() error {
	ctx, cancel := context.WithTimeout(context.Background(), taskTimeout)
	defer cancel()
	return d.Stop(ctx)
}
