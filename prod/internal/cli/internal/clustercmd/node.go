package clustercmd

import (
	"errors"
	"fmt"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/servercmd"
	"granary/prod/internal/cli/internal/statuscmd"
)

type nodeListCmd struct{}

// Run lists the cluster's nodes.
func (nodeListCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.ListNodes, nil, statuscmd.PrintNodes)
}

type nodeRemoveCmd struct {
	Node string `arg:"" help:"Node name, ID or ID prefix."`
	Now  bool   `help:"Evict a stolen node immediately, even if it stores data or is still running."`
	Yes  bool   `help:"Confirm the plan for a node that stores data."`
}

// Run removes a node from the cluster.
func (c nodeRemoveCmd) Run(a *app.App) error {
	if c.Now {
		return c.evictNode(a)
	}
	return servercmd.RemoveNode(a, c.Node, c.Yes)
}

// evictNode removes a stolen node immediately, without waiting for its data to migrate.
func (c nodeRemoveCmd) evictNode(a *app.App) error {
	return app.CallAndPrint(a, admin.RemoveNodeNow.For(c.Node), nil, func(r clusterapi.RemovalResult) {
		a.Printf("evicted node %s: the other nodes reject its key, and its replicas are considered lost\n", c.Node)
		if len(r.NotNotified) > 0 {
			a.Printf("NOT NOTIFIED: %s; these nodes trust it until they reconnect to the cluster\n",
				strings.Join(r.NotNotified, ", "))
		}
		if r.DelayReason == "" {
			a.Printf("layout version %d re-replicates its data to other nodes: see granary status\n", r.Layout)
		} else {
			a.Printf("its data is not being re-replicated yet: %s\n", r.DelayReason)
		}
		a.Printf("The node's secrets are compromised: rotate the access keys and check for unknown nodes (granary " +
			"key list, granary node list)\n")
	})
}

type nodeAcceptLossCmd struct {
	Node string `arg:"" help:"Node name, ID or ID prefix."`
	Yes  bool   `help:"Confirm the loss. Recent writes, deletions and revocations may be undone."`
}

// Run declares a node's data permanently lost. Without --yes, the node refuses with the consequences, which become the
// question.
func (c nodeAcceptLossCmd) Run(a *app.App) error {
	err := c.acceptLoss(a, c.Yes)
	refusal, isRefused := errors.AsType[*route.Error](err)
	if c.Yes || !isRefused || refusal.Code != "bad_request" {
		return err
	}
	if !a.AskToContinue(strings.TrimSuffix(refusal.Error(), ".")) {
		return fmt.Errorf("%w\nNothing was changed: confirm with --yes", err)
	}
	return c.acceptLoss(a, true)
}

func (c nodeAcceptLossCmd) acceptLoss(a *app.App, isConfirmed bool) error {
	return app.CallAndPrintSuccess(a, admin.AcceptNodeLoss.For(c.Node), clusterapi.AcceptLossRequest{Yes: isConfirmed},
		"node %s is marked as lost and is excluded from quorums\n"+
			"Recent writes, deletions and revocations may be undone: check your access keys and users\n"+
			"Lifecycle rules and bucket replication are paused until you run granary node confirm-recovery\n"+
			"The other nodes accept this within two minutes. Never start the lost node again\n"+
			"To let the other nodes take over, run: granary node remove %[2]s\n"+
			"To replace it with a new machine, unless you already have a token, run: "+
			"granary node invite --replace %[2]s\n", c.Node, display.ShellQuoteIfNeeded(c.Node))
}
