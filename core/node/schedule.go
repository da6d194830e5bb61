package node

import (
	"bytes"
	"context"
	"errors"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
)

// keyJobSchedule holds the result of job.Registry.EncodeSchedule.
var keyJobSchedule = []byte(keyspace.JobSchedule)

// loadJobSchedule restores the schedule that the previous process has saved. The node can do without it, because all
// periodic work is then due.
func (n *Node) loadJobSchedule() {
	err := n.kv.View(func(r kv.Reader) error {
		if raw := r.Get(keyJobSchedule); raw != nil {
			return n.jobs.LoadSchedule(raw)
		}
		return nil
	})
	if err != nil {
		n.env.Warn("failed to load the schedule of background jobs; starting a new one", "err", err)
	}
}

// putClocksAndSchedule adds the clocks and the job schedule to a transaction that the node commits every minute
// anyway, so that they cost an idle node no further sync.
func (n *Node) putClocksAndSchedule(w kv.Writer) {
	n.cluster.Clocks().PutClocks(w)

	raw, err := n.jobs.EncodeSchedule()
	if err != nil {
		n.env.Warn("failed to save the schedule of background jobs", "err", err)
		return
	}
	if bytes.Equal(raw, w.Get(keyJobSchedule)) {
		return
	}
	if raw == nil {
		w.Delete(keyJobSchedule)
	} else {
		w.Put(keyJobSchedule, raw)
	}
}

// deleteExpiredLinksDaily deletes old share links until the node stops. It also starts the limit on the time
// between sign-ins in a cluster where nobody has signed in since the upgrade.
func (n *Node) deleteExpiredLinksDaily(ctx context.Context) error {
	interval := func() time.Duration { return rt.Jitter(n.env.Rand("bucket/links"), 24*time.Hour) }
	n.jobs.RunEvery(ctx, "delete-expired-links", interval, func(ctx context.Context) error {
		return errors.Join(n.identities.DeleteExpiredLinks(ctx), n.identities.StartSignInLimit(ctx))
	})
	return nil
}
