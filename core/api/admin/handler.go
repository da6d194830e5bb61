package admin

import (
	"net/http"

	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/api/admin/subject"
)

// Handler serves the admin API of one node. It is safe for concurrent use.
type Handler struct {
	router   *route.Router
	subjects *subjects
	peers    *peer.Client
}

// Components holds the parts of a node that the API works on.
type Components = subject.Components

// Config holds the settings and services of the process that hosts the node.
type Config = subject.Config

// New returns a Handler. It panics if a component, or a required field of the Config, is missing.
func New(n Components, c Config) *Handler {
	d := subject.NewDependencies(n, c)
	s := newSubjects(d)
	d.Peers.Local = s.servePeer // the subjects send requests to the members, and also serve them

	router := route.NewRouter(n.Env, d.Auth, c.Audit, Operations(), s.handlers()...)
	return &Handler{router: router, subjects: s, peers: d.Peers}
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
