package telemetry

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestStalledReaderDelaysOnlyOneWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		guard, start := &StallGuard{Out: w}, time.Now()
		for _, line := range []string{"kept ", "dropped ", "dropped "} {
			if _, err := io.WriteString(guard, line); err == nil {
				t.Errorf("%q was written without a reader", line)
			}
		}
		if waited := time.Since(start); waited != stallTimeout {
			t.Errorf("the writes took %v", waited)
		}

		text := make(chan []byte)
		go func() {
			all, _ := io.ReadAll(r)
			text <- all
		}()
		synctest.Wait()
		_, err := io.WriteString(guard, "resumed")
		w.Close()
		if got := string(<-text); err != nil || got != "kept resumed" {
			t.Errorf("read %q, %v", got, err)
		}
	})
}
