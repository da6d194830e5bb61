package admin

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/contentapi"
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
	content *contentapi.Handler
	repair  *repairapi.Handler
	monitor *monitorapi.Handler
	backup  *backupapi.Handler
	mail    *mailapi.Handler
}

// newSubjects gives each subject the components that it needs. A subject uses only those that precede it.
func newSubjects(n Components, c Config, auth *route.Authenticator, peers *peer.Client) *subjects {
	s := &subjects{}
	s.access = &accessapi.Handler{
		Env:         n.Env,
		Buckets:     n.Buckets,
		Keys:        n.Keys,
		ProcessInfo: c.ProcessInfo,
		Objects:     n.Objects,
		S3:          c.S3,
		Audit:       c.Audit,
		Console:     c.Console,
		Auth:        auth,
		Sessions:    auth.Sessions,
	}

	s.lock = &lockapi.Handler{
		Env:             n.Env,
		Cluster:         n.Cluster,
		Buckets:         n.Buckets,
		Diagnosis:       n.Diagnosis,
		ObjectLockDelay: c.ObjectLockDelay,
		Sessions:        auth.Sessions,
	}

	s.buckets = &bucketapi.Handler{
		Env:         n.Env,
		Buckets:     n.Buckets,
		Keys:        n.Keys,
		Usage:       n.Usage,
		Previews:    n.Previews,
		Lifecycle:   n.Lifecycle,
		CodeEnabled: n.CodeEnabled,
		Webhooks:    n.Webhooks,
		Replicator:  n.Replicator,
		Peers:       peers,
		Access:      s.access,
	}

	s.layout = &layoutapi.Handler{
		Env:         n.Env,
		Cluster:     n.Cluster,
		ProcessInfo: c.ProcessInfo,
		Health:      n.Health,
		Diagnosis:   n.Diagnosis,
		Delays:      s.lock,
	}
	s.status = &statusapi.Handler{
		Env:         n.Env,
		Cluster:     n.Cluster,
		Buckets:     n.Buckets,
		Keys:        n.Keys,
		Tables:      n.Tables,
		Usage:       n.Usage,
		Health:      n.Health,
		Diagnosis:   n.Diagnosis,
		BucketInfo:  s.buckets,
		ProcessInfo: c.ProcessInfo,
		Ready:       c.Ready,
		Console:     c.Console,
	}

	s.cluster = &clusterapi.Handler{
		Env:         n.Env,
		Cluster:     n.Cluster,
		ProcessInfo: c.ProcessInfo,
		Health:      n.Health,
		Permits:     n.Permits,
		Merger:      n.Merger,
		CheckPort:   n.CheckPort,
		OnJoin:      c.OnJoin,
		Delays:      s.lock,
		Status:      s.status,
		Pause:       n.Pause,
	}

	s.people = &peopleapi.Handler{
		Env:                n.Env,
		Buckets:            n.Buckets,
		Accounts:           n.Keys,
		ProcessInfo:        c.ProcessInfo,
		OIDC:               n.OIDC,
		Usage:              n.Usage,
		Objects:            n.Objects,
		Console:            c.Console,
		AllowHTTPPasswords: c.AllowHTTPPasswords,
		Auth:               auth,
		Sessions:           auth.Sessions,
		Limits:             peopleapi.NewLimits(n.Env),
		Access:             s.access,
	}

	s.trash = &trashapi.Handler{Env: n.Env, Buckets: n.Buckets, Objects: n.Objects, Auth: auth}
	s.content = &contentapi.Handler{
		Env:     n.Env,
		Clock:   n.Clock,
		Cluster: n.Cluster,
		Buckets: n.Buckets,
		Objects: n.Objects,
		Items:   n.Items,
		Usage:   n.Usage,
		Peers:   peers,
		Auth:    auth,
		Audit:   c.Audit,
	}

	s.repair = &repairapi.Handler{
		Env:          n.Env,
		Cluster:      n.Cluster,
		Buckets:      n.Buckets,
		Objects:      n.Objects,
		Blocks:       n.Blocks,
		Tables:       n.Tables,
		Verifier:     n.Verifier,
		Losses:       n.Losses,
		TakeSnapshot: c.TakeSnapshot,
		Peers:        peers,
		Delays:       s.lock,
	}

	s.monitor = &monitorapi.Handler{
		Env:     n.Env,
		Cluster: n.Cluster,
		Ready:   c.Ready,
		Alerts:  n.Alerts,
		Jobs:    n.Jobs,
		Peers:   peers,
		Audit:   c.Audit,
		Recent:  c.Recent,
		Tracer:  n.Tracer,
		Metrics: c.Metrics,
		OpenAPI: c.OpenAPI,
		Delays:  s.lock,
		Access:  s.access,
	}

	s.backup = &backupapi.Handler{
		Cluster:     n.Cluster,
		Buckets:     n.Buckets,
		Alerts:      n.Alerts,
		Log:         n.Backups,
		ProcessInfo: c.ProcessInfo,
		ConfigFile:  c.ConfigFile,
		Layouts:     s.layout,
		Monitor:     s.monitor,
		Env:         n.Env,
	}
	s.mail = &mailapi.Handler{ProcessInfo: c.ProcessInfo, Audit: c.Audit, Mail: c.Mail, Auth: auth}

	for _, h := range s.handlers() {
		requireFields(h)
	}
	return s
}

// handlers returns the handlers for the router.
func (s *subjects) handlers() []any {
	return []any{s.access, s.lock, s.buckets, s.layout, s.status, s.cluster, s.people, s.repair, s.monitor, s.backup,
		s.mail, s.trash, s.content}
}
