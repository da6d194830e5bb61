//go:build linux

package main

import (
	"fmt"
	"os"
)

// loadAverageRange is the range of the machine's one-minute load average during the measurements.
type loadAverageRange struct{ min, max float64 }

// sampleLoad reads the current load average and extends the range to include it.
func (l *loadAverageRange) sampleLoad() error {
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
