// Package subject holds what the subjects of the admin API have in common: the node's components, the settings of its
// process, and the means to authenticate a request and to ask other members.
//
// This package is not public API, and may change at any time.
package subject

import (
	"context"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/api/s3"
	"granary/core/api/tracing"
	"granary/core/cluster/membership"
	"granary/core/cluster/nat"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/oidc"
	"granary/core/rt"
	"granary/core/service/alert"
	"granary/core/service/backuplog"
	"granary/core/service/diagnosis"
	"granary/core/service/expiration"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/service/merge"
	"granary/core/service/nodeinfo"
	"granary/core/service/notification"
	"granary/core/service/pause"
	"granary/core/service/quota"
	"granary/core/service/replication"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/expiry"
	"granary/core/store/table"
)

// Components holds the parts of a node that the API works on. All are required.
type Components struct {
	Env        rt.Env // its wall clock determines when keys and tokens expire
	Clock      *hlc.Clock
	Cluster    *membership.Cluster
	Tables     *table.Tables
	Blocks     *repair.Service
	Keys       *identity.Store
	Buckets    *bucket.Store
	Objects    *object.Store
	Items      *k2v.Store
	Usage      *quota.Enforcer
	Previews   *expiry.Expirer
	Lifecycle  *expiration.Worker
	Webhooks   *notification.Worker
	Replicator *replication.Worker
	Health     *health.Monitor
	Verifier   *verify.Verifier
	Losses     *loss.Inventory
	Alerts     *alert.Worker
	Permits    *restart.Coordinator
	Merger     *merge.Merger
	Pause      *pause.Gate
	Backups    *backuplog.Log
	OIDC       *oidc.Client
	Jobs       *job.Registry
	Tracer     *tracing.Tracer
	Diagnosis  *diagnosis.Service
	Endpoint   *peer.Endpoint // of the admin APIs of the members
	// CodeEnabled reports whether the newest layout has an erasure code.
	CodeEnabled func() bool
	// CheckPort asks a member to dial this node back.
	CheckPort func(ctx context.Context, by rt.NodeID) (nat.PortCheck, error)
}

// Config holds the settings and services of the process that hosts the node. Only ProcessInfo and Ready are required.
type Config struct {
	// ProcessInfo returns the configuration and disk state of the process.
	ProcessInfo func(context.Context) nodeinfo.Process
	// Ready returns nil if S3 requests are being served, and otherwise the reason.
	Ready func() error

	// OnJoin, if not nil, is called after the node has created or joined a cluster.
	OnJoin func() error
	// TakeSnapshot takes a metadata snapshot, which continues if ctx ends first. It is nil if snapshots are disabled.
	TakeSnapshot func(ctx context.Context) (name string, err error)
	// Console holds the origins at which browsers reach the node. An empty URL means that no console is
	// served.
	Console nodeinfo.ConsoleOrigins
	// AllowHTTPPasswords accepts passwords and invitations from other machines without TLS.
	AllowHTTPPasswords bool
	// ObjectLockDelay is how long a token must wait for a protected operation while any bucket has object
	// lock. Zero means lockapi.DefaultObjectLockDelay.
	ObjectLockDelay time.Duration

	// The daemon sets all of the remaining fields for its listeners. Simulated nodes run without them.

	// Audit, if not nil, receives an entry for every request except health probes and metrics.
	Audit audit.Sink
	// Recent holds the recent requests of all endpoints. If nil, an empty record is used.
	Recent *audit.RecentRequests
	// S3 serves the S3 requests of operators. If nil, such requests fail.
	S3 *s3.OperatorHandler
	// Mail gives access to the mail server's buckets. If nil, such requests fail.
	Mail MailGateway
	// Metrics returns the handler of /metrics, with or without the series that name a bucket. If nil, that path
	// returns 404.
	Metrics func(withBuckets bool) http.Handler
	// OpenAPI is the document served at /v1/openapi.json. If empty, that path returns 404.
	OpenAPI string
	// ConfigFile is the text of the node's configuration, for backups.
	ConfigFile string
}

// MailGateway sends S3 and K2V requests signed with the mail access key. The mail commands use it so that
// they can encrypt and decrypt in their own process, and passwords never reach the admin API.
type MailGateway interface {
	// Prepare creates the mail access key if it does not exist.
	Prepare(context.Context) error
	// Do signs a request for the host s3 or k2v and returns the response of that endpoint.
	Do(*http.Request) (*http.Response, error)
}

// Dependencies is embedded in the handler of every subject. Its fields must not change.
type Dependencies struct {
	Components
	Config
	Auth  *route.Authenticator
	Peers *peer.Client
}

// NewDependencies panics if a component, or a required field of the Config, is missing.
func NewDependencies(n Components, c Config) *Dependencies {
	requireFields(&n)
	if c.Recent == nil {
		c.Recent = audit.NewRecentRequests(n.Env)
	}
	requireFields(&c)

	peers := &peer.Client{Env: n.Env, Endpoint: n.Endpoint, Members: n.Cluster.Status}
	auth := &route.Authenticator{
		Identities:    n.Keys,
		Sessions:      route.NewSessions(n.Env),
		AwaitLease:    n.Buckets.AwaitLease,
		CatchUp:       n.Buckets.CatchUp,
		OwnBucketName: n.Buckets.Names().OwnName,
		CheckRestored: n.Cluster.CheckRestored,
		Origins:       []string{c.Console.URL, c.Console.Members},

		WithStretchedTimeout: peers.WithTimeout,
	}
	return &Dependencies{Components: n, Config: c, Auth: auth, Peers: peers}
}

// optionalFields names the fields of Config that may be nil.
var optionalFields = []string{"OnJoin", "TakeSnapshot", "Audit", "S3", "Mail", "Metrics"}

// requireFields panics if the struct that p points to has fields that are nil and not optional.
func requireFields(p any) {
	v := reflect.ValueOf(p).Elem()
	var missing []string
	for i := range v.NumField() {
		field := v.Type().Field(i)
		switch field.Type.Kind() {
		case reflect.Pointer, reflect.Func, reflect.Interface:
			if v.Field(i).IsNil() && !slices.Contains(optionalFields, field.Name) {
				missing = append(missing, field.Name)
			}
		}
	}
	if len(missing) > 0 {
		rt.Break("admin: %s lacks %s", v.Type(), strings.Join(missing, ", "))
	}
}
