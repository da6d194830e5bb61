package sched

import (
	"time"

	"golang.org/x/sys/unix"
)

// readBootClock implements clocks.readBoot. On this system, CLOCK_MONOTONIC_RAW includes the time asleep.
func readBootClock() (time.Duration, bool) {
	var t unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &t)
	return time.Duration(t.Nano()), err == nil
}
