package servercmd

import (
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
)

// printPortCheck prints whether the inviting node could connect to this node after it joined.
func printPortCheck(a *app.App, c *diagnosis.PortCheck) {
	switch {
	case c == nil:
	case c.Result == "open":
		a.PrintfUnlessJSON("Port check: %s connected to this node at %s.\n", c.By, c.Address)
	case c.Result == "closed":
		a.PrintfUnlessJSON("Port check: %s cannot connect to this node at %s (%s).\n"+
			"The node works without an open port: it opens all its connections itself, and reaches other such nodes\n"+
			"through a member that has one. If the port should be open, check --advertise, the router and the "+
			"firewall.\n", c.By, c.Address, app.EscapeTerminalLine(c.Reason))
	default:
		a.PrintfUnlessJSON("Port check: no result from %s (%s); see granary status.\n", c.By,
			app.EscapeTerminalLine(c.Reason))
	}
}

// printConnectCommand explains how the other members find a node that its inviter has dialled at dialledAddr.
func printConnectCommand(a *app.App, s statusapi.Status, dialledAddr string) {
	if s.Node.PeersAddress != dialledAddr {
		a.PrintfUnlessJSON("Warning: this node was invited at %s, but from now on the members dial it at %s.\n"+
			"If they cannot reach it there, change peers.advertise, restart it, and run the command below "+
			"on every member, including the inviting one.\n", dialledAddr, s.Node.PeersAddress)
	}
	a.PrintfUnlessJSON("Members that cannot reach the inviting node do not know this node yet. On each of them, "+
		"run:\n\n  granary node connect %s %s\n", s.Node.ID, dialledAddr)
}
