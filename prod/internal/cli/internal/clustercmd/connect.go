package clustercmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
)

type nodeConnectCmd struct {
	Node    string `arg:"" help:"Node name, ID or ID prefix; the full ID if this node does not know it yet."`
	Address string `arg:"" help:"Its new address, as HOST or HOST:PORT."`
}

// Run gives this node the new address of another member.
func (c nodeConnectCmd) Run(a *app.App) error {
	addr, err := config.ParsePeerAddr(c.Address)
	if err != nil {
		return err
	}
	request := clusterapi.ConnectRequest{Address: addr}
	return app.CallAndPrint(a, admin.ConnectNode.For(c.Node), request, func(r clusterapi.ConnectResult) {
		a.Printf("Connected to node %s, which advertises %s.\n", c.Node, r.Advertised)
		if r.Advertised != addr {
			a.Printf("The other nodes dial it there, not at %s. If that address is out of date, change "+
				"peers.advertise on that node and restart it.\n", addr)
		}
	})
}
