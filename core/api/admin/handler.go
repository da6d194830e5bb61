package admin

import (
	"net/http"

	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
)

// Handler serves the admin API of one node. It is safe for concurrent use.
type Handler struct {
	router   *route.Router
	subjects *subjects
	peers    *peer.Client
}

// New returns a Handler. It panics if a component, or a required field of the Config, is missing.
func New(n Components, c Config) *Handler {
	requireFields(&n)
	if c.Recent == nil {
		c.Recent = audit.NewRecentRequests(n.Env)
	}
	requireFields(&c)

	// The subjects send requests to the members, and also serve them.
	peers := &peer.Client{Env: n.Env, Endpoint: n.Peers, Members: n.Cluster.Status}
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
	s := newSubjects(n, c, auth, peers)
	peers.Local = s.servePeer

	router := route.NewRouter(n.Env, auth, c.Audit, Operations(), s.handlers()...)
	return &Handler{router: router, subjects: s, peers: peers}
}

// ServePeers makes h answer the admin APIs of the other nodes, in place of any earlier Handler of the same node.
func (h *Handler) ServePeers() { h.peers.Listen() }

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
