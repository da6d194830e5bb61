package cli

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
	a := &app{ctx: whole}
	release := a.trapSignals()
	if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-a.ctx.Done()
	if err := release(); !errors.Is(err, errInterrupted) || a.ctx != whole {
		t.Errorf("release = %v, want errInterrupted and the context put back", err)
	}
	if err := a.trapSignals()(); err != nil {
		t.Errorf("release = %v without a signal", err)
	}
	defer signal.Stop(a.signals)
	if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-a.signals
}
