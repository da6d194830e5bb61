package admin

import (
	"context"
	"net/http"

	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/rt"
	"granary/core/service/health"
)

// Handler serves the admin API of one node. It is safe for concurrent use.
type Handler struct {
	router   *route.Router
	subjects *subjects
}

// New returns a Handler. It panics if a required field of the Config is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Cluster == nil || c.Buckets == nil || c.Keys == nil || c.ProcessInfo == nil {
		rt.Break("admin: Env, Cluster, Buckets, Keys and ProcessInfo must be set")
	}
	if c.Ready == nil {
		c.Ready = func() error { return nil }
	}
	if c.GarbageBytes == nil {
		c.GarbageBytes = func() int64 { return 0 }
	}
	if c.Recent == nil {
		c.Recent = audit.NewRecentRequests(c.Env)
	}

	auth := &route.Authenticator{Tokens: c.Keys, Sessions: route.NewSessions(c.Env), AwaitLease: c.Buckets.AwaitLease,
		Origins: []string{c.Console.URL, c.Console.Members}}
	if c.Accounts != nil { // an interface that holds a nil pointer is not nil
		auth.People = c.Accounts
	}

	// The subjects send requests to the members, and also serve them. Other nodes can reach this one only once both
	// directions are connected.
	peers := &peer.Client{Env: c.Env, Endpoint: c.Peers, Members: c.Cluster.Status}
	s := newSubjects(c, auth, peers)
	peers.Local = s.servePeer
	peers.Listen()

	return &Handler{router: route.NewRouter(c.Env, auth, c.Audit, Operations(), s.handlers()...), subjects: s}
}

// Operations returns all operations of the API, ordered by path and method. The caller must not modify them.
func Operations() []*route.Description { return route.Declared() }

// WithoutAuth returns a handler that serves all requests without a token, for listeners that only the node's
// owner can reach.
func (h *Handler) WithoutAuth() http.Handler { return h.router.WithoutAuth() }

// WithTokenAuth returns a handler that requires a bearer token with the scope of the route. Programs on the same
// machine can read the metrics that name no bucket without a token.
func (h *Handler) WithTokenAuth() http.Handler { return h.router.WithTokenAuth() }

// ForMembers returns a handler for a listener that faces the Internet; see [route.Router.ForMembers].
func (h *Handler) ForMembers() http.Handler { return h.router.ForMembers() }

// LocalWarnings returns the warnings of the status that rest on this node's own observation. It sends no
// messages. After an error, the list is incomplete.
func (h *Handler) LocalWarnings(ctx context.Context) (health.Warnings, error) {
	return h.subjects.status.LocalWarnings(ctx)
}

// StatusWarnings returns all warnings of the status, which costs a round trip to every node. After an error, the
// list is incomplete.
func (h *Handler) StatusWarnings(ctx context.Context) (health.Warnings, error) {
	return h.subjects.status.StatusWarnings(ctx)
}
