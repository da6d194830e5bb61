package daemon

import (
	"bytes"
	"os"
	"syscall"
	"testing"
)

// signallingLog sends a signal as soon as the node logs that it has begun to stop.
type signallingLog struct {
	logBuffer
	signals chan os.Signal
}

func (l *signallingLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("stopping: waiting for requests")) {
		l.signals <- syscall.SIGTERM
	}
	return l.logBuffer.Write(line)
}

// The first signal during a restart ends in an orderly stop. An immediate exit would make the test panic.
func TestSignalTurnsRestartIntoStop(t *testing.T) {
	opts := options(t.TempDir())
	opts.Signals = make(chan os.Signal)
	opts.Log = &signallingLog{signals: opts.Signals}
	d := start(t, opts)

	d.requestStop(ErrRestart)
	if err := d.Run(t.Context()); err != nil {
		t.Errorf("Run returns %v, want an orderly stop", err)
	}
}
