package sched

import "time"

// SuspendForTest makes every Env of the process find that the machine has been suspended for d.
func SuspendForTest(d time.Duration) { imitatedSuspension.Add(int64(d)) }
