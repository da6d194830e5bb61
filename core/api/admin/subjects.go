package admin

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/api/admin/trashapi"
)

// subjects holds the handler of each subject of the API.
type subjects struct {
	access  *accessapi.Handler
	lock    *lockapi.Handler
	buckets *bucketapi.Handler
	layout  *layoutapi.Handler
	status  *statusapi.Handler
	cluster *clusterapi.Handler
	people  *peopleapi.Handler
	trash   *trashapi.Handler
	repair  *repairapi.Handler
	monitor *monitorapi.Handler
	backup  *backupapi.Handler
	mail    *mailapi.Handler
}

// newSubjects gives each subject the components that it needs. A subject uses only those that precede it.
func newSubjects(c Config, auth *route.Authenticator, peers *peer.Client) *subjects {
	s := &subjects{}
	s.access = &accessapi.Handler{
		Env: c.Env, Buckets: c.Buckets, Keys: c.Keys, ProcessInfo: c.ProcessInfo, Objects: c.Objects, S3: c.S3,
		Audit: c.Audit, Console: c.Console, MailKey: c.MailKey, Auth: auth, Sessions: auth.Sessions,
	}

	s.lock = &lockapi.Handler{
		Env: c.Env, Cluster: c.Cluster, Buckets: c.Buckets, ObjectLockDelay: c.ObjectLockDelay,
		Sessions: auth.Sessions,
	}

	s.buckets = &bucketapi.Handler{
		Env: c.Env, Buckets: c.Buckets, Keys: c.Keys, Usage: c.Usage, Previews: c.Previews, Lifecycle: c.Lifecycle,
		CodeEnabled: c.CodeEnabled, Webhooks: c.Webhooks, Replicator: c.Replicator, Peers: peers, Access: s.access,
	}

	s.layout = &layoutapi.Handler{
		Env: c.Env, Cluster: c.Cluster, ProcessInfo: c.ProcessInfo, Health: c.Health, Delays: s.lock,
	}
	s.status = &statusapi.Handler{
		Env: c.Env, Cluster: c.Cluster, Buckets: c.Buckets, Keys: c.Keys, ProcessInfo: c.ProcessInfo,
		Ready: c.Ready, Blocks: c.Blocks, Rows: c.Rows, Usage: c.Usage, Webhooks: c.Webhooks,
		Replicator: c.Replicator, Health: c.Health, Verifier: c.Verifier, Alerts: c.Alerts, Merger: c.Merger,
		GarbageBytes: c.GarbageBytes, Jobs: c.Jobs, Console: c.Console, Delays: s.lock, BucketInfo: s.buckets,
		Passwords: c.Passwords,
	}

	s.cluster = &clusterapi.Handler{
		Env: c.Env, Cluster: c.Cluster, ProcessInfo: c.ProcessInfo, Permits: c.Permits, Merger: c.Merger,
		CheckPort: c.CheckPort, OnJoin: c.OnJoin, Delays: s.lock, Status: s.status,
	}

	s.people = &peopleapi.Handler{
		Env: c.Env, Buckets: c.Buckets, Keys: c.Keys, Directory: c.Directory, Places: c.Places,
		ProcessInfo: c.ProcessInfo, Accounts: c.Accounts, OIDC: c.OIDC, Usage: c.Usage, Objects: c.Objects,
		Console: c.Console, AllowHTTPPasswords: c.AllowHTTPPasswords, Auth: auth, Sessions: auth.Sessions,
		Limits: peopleapi.NewLimits(c.Env), Access: s.access,
	}

	s.trash = &trashapi.Handler{Env: c.Env, Buckets: c.Buckets, Objects: c.Versions, Auth: auth}

	s.repair = &repairapi.Handler{
		Env: c.Env, Cluster: c.Cluster, Buckets: c.Buckets, Blocks: c.Blocks, Rows: c.Rows, Verifier: c.Verifier,
		Losses: c.Losses, TakeSnapshot: c.TakeSnapshot, Peers: peers, Delays: s.lock,
	}

	s.monitor = &monitorapi.Handler{
		Env: c.Env, Cluster: c.Cluster, Ready: c.Ready, Alerts: c.Alerts, Jobs: c.Jobs, Peers: peers,
		Audit: c.Audit, Recent: c.Recent, Tracer: c.Tracer, Metrics: c.Metrics, OpenAPI: c.OpenAPI, Delays: s.lock,
		Access: s.access,
	}

	s.backup = &backupapi.Handler{
		Buckets: c.Buckets, Layouts: s.layout, Destinations: s.monitor,
	}
	s.mail = &mailapi.Handler{
		ProcessInfo: c.ProcessInfo, Audit: c.Audit, Mail: c.Mail, Auth: auth,
	}
	return s
}

// handlers returns the handlers for the router.
func (s *subjects) handlers() []any {
	return []any{s.access, s.lock, s.buckets, s.layout, s.status, s.cluster, s.people, s.repair, s.monitor, s.backup,
		s.mail, s.trash}
}
