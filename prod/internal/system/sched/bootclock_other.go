//go:build !linux && !darwin

package sched

import "time"

// readBootClock implements clocks.readBoot for systems that are not known to have such a clock. A node on one of them
// learns of a suspension from its peers, as a paused virtual machine does.
func readBootClock() (time.Duration, bool) { return 0, false }
