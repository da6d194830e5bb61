//go:build linux

package main

import (
	"fmt"
	"os"
)

// loadRange is the range of the machine's one-minute load average during the measurements.
type loadRange struct{ min, max float64 }

// sampleLoad reads the current load average and extends the range to include it.
func (l *loadRange) sampleLoad() error {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return err
	}
	var now float64
	if _, err := fmt.Sscan(string(text), &now); err != nil {
		return fmt.Errorf("/proc/loadavg: %w", err)
	}
	if l.max == 0 {
		l.min = now
	}
	l.min, l.max = min(l.min, now), max(l.max, now)
	fmt.Printf("load average %.1f\n", now)
	return nil
}
