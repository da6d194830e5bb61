package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// ErrRestart means that the node has stopped because an operator wants it to start again.
var ErrRestart = errors.New("the node was asked to restart")

// restarter returns a function that ends Run with ErrRestart; nil for a --dev store, which would only stop.
func (d *Daemon) restarter() func() {
	if d.opts.Dev {
		return nil
	}
	return func() {
		select {
		case d.failed <- ErrRestart:
		default: // it is stopping already
		}
	}
}

// Run waits until the process is told to stop, or can no longer serve, and stops the node. A second signal
// ends the process at once, with the code that shells use for it. SIGHUP opens the audit file again, for
// programs that rotate it; it ends a --dev store, whose terminal was closed.
//
// Errors: ErrRestart, a listener's, or that something was cut.
func (d *Daemon) Run(ctx context.Context) error {
	tuneGarbage(d.env.Background())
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
	cause := d.wait(ctx, signals, hangups)
	stopped := make(chan struct{})
	defer close(stopped)
	go func() {
		select {
		case s := <-signals:
			number, _ := s.(syscall.Signal)
			fmt.Fprintln(d.opts.Log, "stopped at once by a second signal; all acknowledged data is on "+
				"the disk")
			d.opts.Exit(128 + int(number))
		case <-stopped:
		}
	}()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), StopTimeout)
	defer cancel()
	if err := d.Stop(ctx); cause == nil {
		return err
	}
	return cause
}

// wait returns when the node is to stop, with the reason if it can no longer serve.
func (d *Daemon) wait(ctx context.Context, signals, hangups <-chan os.Signal) error {
	for {
		select {
		case <-hangups:
			if d.audit != nil {
				d.audit.Reopen()
			}
			d.log.Info("files opened again", "signal", "SIGHUP")
		case <-signals:
			return nil
		case <-ctx.Done():
			return nil
		case err := <-d.failed:
			return err
		}
	}
}

// StopNow stops a node that has no clients yet.
func (d *Daemon) StopNow() error {
	ctx, cancel := context.WithTimeout(context.Background(), taskTimeout)
	defer cancel()
	return d.Stop(ctx)
}
