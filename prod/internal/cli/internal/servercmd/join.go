package servercmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
)

// Join is the command granary join.
type Join struct {
	Token   string   `arg:"" optional:"" help:"Join token. If omitted or -: GRANARY_JOIN_TOKEN or standard input."`
	Gateway bool     `help:"Make this node a gateway, which stores no data."`
	Replace string   `placeholder:"NODE" help:"Take over the data of NODE, and remove it; a member needs no token."`
	Confirm []string `placeholder:"CODE" help:"Confirm the warnings with these codes."`
	Yes     bool     `help:"Confirm the plan of --replace."`
	app.ConfigFlags

	isPlanConfirmed bool // by the operator who issued the token
}

// Help implements kong.HelpProvider.
func (Join) Help() string { return foregroundHelp }

// Run adds this machine to the cluster that issued the join token. If no server is running in the data
// directory, the command starts the node and runs until it is stopped.
func (j Join) Run(a *app.App) error {
	if err := a.RefuseEmptyFlags("--replace"); err != nil {
		return err
	}
	loaded, err := a.LoadConfig(j.ConfigFlags)
	if err != nil {
		return err
	}
	server := app.NewSocketClient(loaded.Config.Data.Dir)
	var before statusapi.Status
	statusErr := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &before)
	isMember := statusErr == nil && before.Cluster != nil
	if err := refuseRemovedNode(before); err != nil {
		return err
	}

	word := j.Token
	if word == "" || word == "-" {
		word = a.Getenv("GRANARY_JOIN_TOKEN")
	}
	if word == "" && j.Token == "" && j.Replace != "" {
		if !isMember {
			return cmp.Or(statusErr, app.UsageError(errors.New("this node is in no cluster yet, so it needs a token: "+
				"run granary node invite on a member")))
		}
		if err := j.refuseSelfReplacement(a, server); err != nil {
			return err
		}
		return j.replace(a, server, before)
	}
	if word == "" {
		if word, err = a.ReadTrimmedSecret("join token"); err != nil {
			return err
		}
	}

	word, replacement, err := splitReplacement(word)
	if err != nil {
		return app.UsageError(err)
	}
	token, err := membership.ParseToken(word)
	if err != nil {
		return app.UsageError(err)
	}
	action := func(server *app.Client, role clusterapi.InitialRole) (statusapi.Status, error) {
		return j.join(a, server, token, role)
	}

	j.isPlanConfirmed = j.Replace == ""
	j.Replace = cmp.Or(j.Replace, replacement.Node)
	if j.Replace == "" {
		if err := checkEntry(a, loaded, entryPlan{}); err != nil {
			return err
		}
		return enterCluster(a, j.ConfigFlags, &token, action, nil)
	}
	if j.Gateway {
		return app.UsageError(errors.New("a gateway stores no data, so it cannot replace a node"))
	}
	if loaded.Config.Node.Zone == "" && replacement.Zone != "" {
		j.Zone = &replacement.Zone
	}
	return enterCluster(a, j.ConfigFlags, &token, action,
		func(server *app.Client, s statusapi.Status) error { return j.replace(a, server, s) })
}

// join makes the node behind server a member.
func (j Join) join(a *app.App, server *app.Client, token membership.JoinToken, role clusterapi.InitialRole) (
	s statusapi.Status, err error) {
	if err = admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &s); err != nil {
		return s, err
	}
	isInviter := func(n diagnosis.Node) bool { return n.ID == token.Node.String() }
	if j.Replace != "" && slices.ContainsFunc(s.Nodes, isInviter) {
		// An earlier attempt may have joined, and been interrupted during the replacement.
		return s, j.refuseSelfReplacement(a, server)
	}

	own, local := s.Node.PeersAddress, config.IsLoopback(cmp.Or(token.JoinerAddr, token.Addr))
	if s.Cluster == nil && config.IsLoopback(own) && !local {
		return s, fmt.Errorf("other nodes cannot reach this node at its address %s:\n%s.\n"+
			"Then join again; the token was not used", own, advertiseHint)
	}

	role.Gateway, role.Confirm = j.Gateway, j.Confirm
	err = admin.JoinCluster.Call(a.Ctx, server, clusterapi.JoinRequest{Token: token.String(), InitialRole: role}, &s)
	if err != nil && local && s.Cluster == nil && token.JoinerAddr == "" && mayHaveMissedInviter(err) {
		err = fmt.Errorf("%w\nThe token points to %s, which is this machine. If another machine issued it, then "+
			"on that machine\n%s", err, token.Addr, advertiseHint)
	}
	if err != nil {
		return s, err
	}

	check := s.PortCheck
	members := slices.DeleteFunc(slices.Clone(s.Nodes), func(n diagnosis.Node) bool { return n.Removed })
	s = awaitLayoutAndPrintMembership(a, server, s, "Joined the cluster through %s; it now has %s.\n", token.Addr,
		display.Count(len(members), "node"))
	s.PortCheck = check
	printPortCheck(a, check)
	if token.JoinerAddr != "" {
		printConnectCommand(a, s, token.JoinerAddr)
	}
	return s, nil
}

// mayHaveMissedInviter reports whether a join may have failed because its inviter is not at the token's
// address.
func mayHaveMissedInviter(err error) bool {
	e, ok := errors.AsType[*route.Error](err)
	if !ok || strings.Contains(e.Message, rpc.ErrNotAdmitted.Error()) {
		return false
	}
	return slices.Contains([]string{"peer_unreachable", "refused_by_peer", "timeout"}, e.Code)
}

// replace lets the member behind server, whose status is s, replace the node j.Replace.
func (j Join) replace(a *app.App, server *app.Client, s statusapi.Status) error {
	if err := j.replaceNode(a, server, s.Node.ID); err != nil {
		return err
	}
	var after statusapi.Status
	if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{}, &after); err != nil {
		return err
	}
	return a.PrintResult(after, func() {})
}
