package daemon

import (
	"time"

	"granary/prod/internal/system/durable"
)

// cleanStopTimeout limits the wait for the record of a clean stop after sleep. Writing it normally touches only
// the page cache, but can block on a disk that is still waking up.
const cleanStopTimeout = 100 * time.Millisecond

// onSuspend restarts the node after its machine was suspended. It implements sched.Options.OnSuspend.
func (d *Daemon) onSuspend(asleep time.Duration) {
	d.log.Warn("this machine was suspended; restarting to drop outdated requests and leases",
		"for", asleep.Round(time.Second))
	d.restartAfterSleep(d.opts.PauseLimitResetsAt)
}

// restartAfterSleep replaces or ends the process. It must not stop the node gracefully, because that would complete
// the running requests, whose clients may have given up days ago.
func (d *Daemon) restartAfterSleep(pauseLimitResetsAt time.Time) {
	resumeSyncs := d.vouchForPageCache(cleanStopTimeout)
	defer resumeSyncs()

	if d.opts.ReplaceProcess != nil {
		d.log.Error("the node could not restart itself", "err", d.opts.ReplaceProcess(pauseLimitResetsAt))
	}
	d.opts.Exit(1) // unlike ExitFatal, this makes a supervisor start the node again
}

// vouchForPageCache lets the next process keep the page cache, if every sync is known to have succeeded. Further syncs
// then wait until resumeSyncs is called, because this process would not live to see them fail.
func (d *Daemon) vouchForPageCache(timeout time.Duration) (resumeSyncs func()) {
	resumeSyncs, isIdle := durable.PauseSyncs()
	if !isIdle {
		return func() {}
	}

	recorded := make(chan struct{})
	go func() {
		defer close(recorded)
		d.storage.RecordCleanStop()
	}()
	select {
	case <-recorded:
	case <-time.After(timeout):
	}
	return resumeSyncs
}
