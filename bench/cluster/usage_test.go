package cluster

import (
	"os"
	"testing"
)

func TestParseStatus(t *testing.T) {
	text := []byte("Name:\tx\nVmHWM:\t    2048 kB\nVmRSS:\t 1 kB\n")
	if got, err := procStatusBytes(text, "VmHWM"); err != nil || got != 2<<20 {
		t.Errorf("VmHWM: %d, %v, want 2 MiB", got, err)
	}
	if got, err := procStatusBytes(text, "VmSwap"); err == nil {
		t.Errorf("VmSwap: %d, want an error", got)
	}
}

// TestOwnUsage reads the usage of the test itself.
func TestOwnUsage(t *testing.T) {
	u, err := processUsage(os.Getpid())
	if os.IsNotExist(err) {
		return // no /proc here
	}
	if err != nil || u.CPU <= 0 || u.PeakRSS < u.RSS || u.RSS < 1<<20 {
		t.Errorf("usageOf: %+v, %v", u, err)
	}
}
