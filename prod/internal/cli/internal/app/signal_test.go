package app

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"testing"
)

// TestSignalWhileStarting checks that a signal during startup cancels the start without killing the process,
// and that a later signal is queued for the running node.
func TestSignalWhileStarting(t *testing.T) {
	whole := context.Background()
	a := &App{Ctx: whole}
	release := a.TrapSignals()
	if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-a.Ctx.Done()
	if err := release(); !errors.Is(err, errInterrupted) || a.Ctx != whole {
		t.Errorf("release = %v, want errInterrupted and the context put back", err)
	}
	if err := a.TrapSignals()(); err != nil {
		t.Errorf("release = %v without a signal", err)
	}
	defer signal.Stop(a.Signals)
	if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-a.Signals
}
