package node

import (
	"granary/core/api/admin"
	"granary/core/service/health"
	"granary/core/service/restart"
	"granary/core/service/verify"
)

// composeAdmin adds the parts that answer operators.
func (n *Node) composeAdmin(c Config) {
	env := n.Env()
	n.health = health.New(health.Config{Env: env, KV: c.KV, Disk: c.Disk, Blocks: n.blocks,
		Cluster: n.cluster, Endpoint: n.endpoint})
	n.verifier = verify.New(verify.Config{Env: env, KV: c.KV, Identity: c.Identity, Cluster: n.cluster,
		Buckets: n.buckets, Objects: n.objects, Blocks: n.blocks, Endpoint: n.endpoint, Jobs: n.jobs})
	n.permits = restart.New(restart.Config{Env: env, Cluster: n.cluster, Registers: n.registers,
		Endpoint: n.endpoint, Group: n.group, Status: n.health.Status, Restart: c.Restart})
}

// room returns a function that says why the node can take no more data: its capacity, or what disk says if it
// is not nil.
func (n *Node) room(disk func() error) func() error {
	return func() error {
		if err := n.health.Room(); err != nil || disk == nil {
			return err
		}
		return disk()
	}
}

// Admin returns the node's admin API. c has what the process around the node knows; Admin adds the rest.
func (n *Node) Admin(c admin.Config) *admin.Handler {
	c.Env, c.Cluster, c.Buckets, c.Jobs = n.Env(), n.cluster, n.buckets, n.jobs
	c.Blocks, c.Rows, c.Objects, c.Garbage = n.blocks, n.tables, n.objects, n.objects.Garbage
	c.Usage, c.Webhooks, c.Copies = n.quotas, n.notify, n.copier
	c.Health, c.Verifier, c.Permits = n.health, n.verifier, n.permits
	return admin.New(c)
}

// Health returns how full the nodes are.
func (n *Node) Health() *health.Monitor { return n.health }

// Verifier returns the verifications of objects.
func (n *Node) Verifier() *verify.Verifier { return n.verifier }
