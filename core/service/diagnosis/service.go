package diagnosis

import (
	"context"
	"sync/atomic"

	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/lib/password"
	"granary/core/rt"
	"granary/core/service/alert"
	"granary/core/service/backuplog"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/merge"
	"granary/core/service/nodeinfo"
	"granary/core/service/notification"
	"granary/core/service/pause"
	"granary/core/service/quota"
	"granary/core/service/replication"
	"granary/core/service/verify"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

// Service judges a node and its cluster. Its fields must not change once it is in use. It is safe for
// concurrent use.
type Service struct {
	Env          rt.Env
	Cluster      *membership.Cluster
	Buckets      *bucket.Store
	Keys         *identity.Store
	Blocks       *repair.Service
	Tables       *table.Tables
	Usage        *quota.Enforcer
	Webhooks     *notification.Worker
	Replicator   *replication.Worker
	Health       *health.Monitor
	Verifier     *verify.Verifier
	Losses       *loss.Inventory
	Alerts       *alert.Worker
	Merger       *merge.Merger
	Pause        *pause.Gate
	Backups      *backuplog.Log
	Passwords    *password.Hasher
	Jobs         *job.Registry
	ProcessInfo  func(context.Context) nodeinfo.Process
	GarbageBytes func() int64   // returns the space that overwritten and deleted objects still occupy
	MailKey      identity.KeyID // owns the buckets of the mail server

	garbage    atomic.Pointer[garbageSample]
	policyScan atomic.Pointer[policyScan]
}
