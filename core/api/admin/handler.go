package admin

import (
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/api/admin/subject"
)

// Handler serves the admin API of one node. It is safe for concurrent use.
type Handler struct {
	*route.Router
	peers *peer.Client
}

// Components holds the parts of a node that the API works on.
type Components = subject.Components

// Config holds the settings and services of the process that hosts the node.
type Config = subject.Config

// New returns a Handler. It panics if a component, or a required field of the Config, is missing.
func New(n Components, c Config) *Handler {
	d := subject.NewDependencies(n, c)
	router := route.NewRouter(n.Env, d.Auth, c.Audit, Operations(), connectSubjects(d)...)
	return &Handler{Router: router, peers: d.Peers}
}

// ServePeers makes h answer the admin APIs of the other nodes, in place of any earlier Handler of the same node.
func (h *Handler) ServePeers() { h.peers.Listen() }

// Operations returns all operations of the API, ordered by path and method. The caller must not modify them.
func Operations() []*route.Description { return route.Declared() }
