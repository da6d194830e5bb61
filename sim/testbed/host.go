package testbed

import (
	"context"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
)

// Host holds a machine's resources for a store. A [Cluster] has simulated hosts, and package experiments/study also
// has real ones. Like the simulator, a host must run one task at a time.
type Host struct {
	Name, Zone string
	Env        rt.Env
	Transport  rpc.Transport
	// Members and Addresses list all nodes, including this one, in the order of the topology.
	Members   []rt.NodeID
	Addresses []string
	KV        kv.Store
	OpenDisk  func() (block.Disk, error)
	// Fail ends the run with the error of a background task.
	Fail func(error)

	intercept func(context.Context, rt.NodeID, string, func(context.Context) error) error // see rpc.Config
}

// Start opens a store on the host, and lets it serve its peers. It must be called from a task of h.Env.
//
// Errors: those of open.
func (h Host) Start(open OpenFunc) (Store, error) {
	route := func(peer rt.NodeID) (rpc.Route, bool) {
		if i := slices.Index(h.Members, peer); i >= 0 {
			return rpc.Route{Addr: h.Addresses[i]}, true
		}
		return rpc.Route{}, false
	}
	h.Transport.Admit(func(peer rt.NodeID) bool { return slices.Contains(h.Members, peer) })

	// The default limits suit granary's own messages. They would cost a store a round trip for every 256 KiB of a
	// message, and refuse its calls long before a fast link is full.
	cfg := rpc.DefaultConfig()
	cfg.MetaWindowBytes, cfg.BulkWindowBytes = rpc.MessageMax, rpc.MessageMax
	cfg.RequestsMax, cfg.InboundMaxBytes = 1<<16, 1<<32
	cfg.Clock = hlc.New(h.Env, 0, func(context.Context, hlc.Stamp) error { return nil })
	cfg.Intercept = h.intercept
	n := &Node{
		Name:     h.Name,
		Zone:     h.Zone,
		Env:      h.Env,
		Endpoint: rpc.New(h.Env, h.Transport, cfg),
		Members:  slices.Clone(h.Members),
		KV:       h.KV,
		host:     h,
		tasks:    rt.NewGroup(h.Env, h.Env.Background()),
	}
	n.Endpoint.SetHooks(rpc.Hooks{Route: route})
	n.Rounds = quorum.New(h.Env, n.tasks)
	store, err := open(n)
	if err != nil {
		return nil, err
	}
	n.startEndpoint()
	return store, nil
}
