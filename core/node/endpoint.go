package node

import (
	"granary/core/cluster/nat"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// createEndpoint creates the node's RPC endpoint, on a transport that also reaches nodes without an open port.
func (n *Node) createEndpoint(c Config) error {
	cfg := rpc.DefaultConfig()
	if c.RPC != nil {
		cfg = *c.RPC
	}

	cfg.Clock = rpcClock{n.clock}
	cfg.UploadLimit, cfg.DownloadLimit = c.UploadLimit, c.DownloadLimit
	cfg.Feature = uint32(c.Program.Level)
	if err := cfg.Validate(); err != nil {
		return err
	}

	direct := n.cluster.WrapTransport(c.Transport)
	n.transport = nat.New(nat.Config{Env: c.Env, Transport: direct, Members: n.cluster, Group: n.group})
	n.transport.Admit(n.cluster.AllowsConnection)
	n.endpoint = rpc.New(c.Env, n.transport, cfg)
	n.transport.Attach(n.endpoint)
	hooks := n.cluster.RPCHooks()
	hooks.Piggyback, hooks.OnPiggyback = n.encodePiggyback, n.onPiggyback
	hooks.OnCallback = n.transport.OnCallback
	hooks.Zone = func(id rt.NodeID) string { return string(n.cluster.Zone(id)) }
	n.createPauseDetector(c, &hooks)
	n.endpoint.SetHooks(hooks)
	return nil
}
