package daemon

import "time"

// onSuspend restarts the node after its machine was suspended. It implements sched.Options.OnSuspend.
func (d *Daemon) onSuspend(asleep time.Duration) {
	d.log.Warn("this machine was suspended; restarting to drop outdated requests and leases",
		"for", asleep.Round(time.Second))
	d.restartAfterSleep(d.opts.PauseLimitResetsAt)
}

// restartAfterSleep replaces or ends the process. It must not stop the node gracefully, because that would complete
// the running requests, whose clients may have given up days ago.
func (d *Daemon) restartAfterSleep(pauseLimitResetsAt time.Time) {
	if d.opts.ReplaceProcess != nil {
		d.log.Error("the node could not restart itself", "err", d.opts.ReplaceProcess(pauseLimitResetsAt))
	}
	d.opts.Exit(1) // unlike ExitFatal, this makes a supervisor start the node again
}
