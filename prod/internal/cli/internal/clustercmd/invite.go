package clustercmd

import (
	"errors"
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/warning"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/servercmd"
	"granary/prod/internal/config"
)

type nodeInviteCmd struct {
	At      string `placeholder:"HOST[:PORT]" help:"Connect to the new node at this address, if it reaches no member."`
	Replace string `placeholder:"NODE" help:"Let the new node take over the zone and the data of this node."`
	Yes     bool   `help:"Confirm the plan of --replace."`
}

// Run issues a single-use token with which a new node can join the cluster, and prints the join command.
func (c nodeInviteCmd) Run(a *app.App) (err error) {
	if err := a.RefuseEmptyFlags("--at", "--replace"); err != nil {
		return err
	}
	var request clusterapi.InviteNodeRequest
	if c.At != "" {
		if request.At, err = config.ParsePeerAddr(c.At); err != nil {
			return app.UsageError(fmt.Errorf("--at: %w", err))
		}
	}
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	var replacement servercmd.Replacement
	if c.Replace != "" {
		if replacement, err = c.planReplacement(a, server); err != nil {
			return err
		}
	}

	var t clusterapi.JoinToken
	if err := admin.InviteNode.Call(a.Ctx, server, request, &t); err != nil {
		return err
	}
	flags := " --zone ZONE"
	if c.Replace != "" {
		t.Token = replacement.AppendTo(t.Token)
		flags = ""
	}

	return a.PrintResult(t, func() {
		// The token is valid even if this call fails, which only costs the further advice.
		var nodes []diagnosis.Node
		_ = admin.ListNodes.Call(a.Ctx, server, nil, &nodes)
		isEncrypted := slices.ContainsFunc(nodes, func(n diagnosis.Node) bool { return n.Encrypted && !n.Removed })
		if c.Replace != "" || isEncrypted {
			printInstallation(a, isEncrypted)
		}

		route := "This node will connect to the new machine at " + request.At
		if request.At == "" {
			servercmd.WarnIfLoopback(a, t.Address)
			route = "The new machine must be able to reach " + t.Address
		}
		a.Printf("The token can be used once, until %s. %s. On it, run:\n\n  granary join %s%s\n",
			t.Expires.Format("15:04 MST"), route, t.Token, flags)
	})
}

// warnIfNoQuorum prints the prerequisite of a replacement if too few nodes are online. This is no reason to refuse the
// token, with which the old node itself could rejoin.
func warnIfNoQuorum(a *app.App, s statusapi.Status, old diagnosis.Node) {
	if old.LossRestoresQuorum {
		a.Printf("%s\n\n", a.PrefixSudo(servercmd.AdviseOnLoss(a, old)))
	} else if s.Warnings.HasKind(warning.NoQuorum) {
		a.Printf("Too few nodes are online to admit a new machine, so FIRST see granary status\n\n")
	}
}

// keySetup has the commands of docs/how-to/encryption-at-rest.md in a form that can be pasted. They never overwrite a
// key.
const keySetup = `  sudo sh -c 'umask 077; set -C; granary config keygen > /etc/granary/encryption.key'
  sudo mkdir -p /etc/systemd/system/granary.service.d
  printf '%s\n' '[Service]' LoadCredential=encryption.key:/etc/granary/encryption.key \
    Environment=GRANARY_ENCRYPTION_KEY_FILE=%d/encryption.key |
    sudo tee /etc/systemd/system/granary.service.d/encryption.conf
  sudo systemctl daemon-reload
`

// setAddress gives an installed node its address. It changes nothing if the configuration already has one.
const setAddress = `sudo sed -i 's/^#advertise = "[^"]*"/advertise = "HOST"/' /etc/granary/granary.toml`

// printInstallation prints the commands that prepare a new machine for its join. All of them can be pasted, whether or
// not the package is installed there and its service is running.
func printInstallation(a *app.App, needsKey bool) {
	a.Printf("First install the package on the new machine, with that machine's name or address as HOST:\n\n" +
		"  sudo GRANARY_PEERS_ADVERTISE=HOST apt install ./granary_*.deb\n")
	a.Printf("\nIf it is already installed there, set the address instead:\n\n  %s\n", setAddress)
	if needsKey {
		a.Printf("\nThis cluster uses encryption at rest, so the machine needs a key BEFORE granary first starts "+
			"there.\nUnless it has one, create it as follows, and keep a copy (see docs/how-to/encryption-at-rest.md):"+
			"\n\n%s", keySetup)
	}
	a.Printf("\nThen start the service:\n\n  sudo systemctl enable granary\n  sudo systemctl restart granary\n\n")
}

// planReplacement checks that a node can be replaced, and has the operator confirm that.
func (c nodeInviteCmd) planReplacement(a *app.App, server *app.Client) (r servercmd.Replacement, err error) {
	old, err := servercmd.FindNode(a, server, c.Replace)
	if err != nil {
		return r, err
	}
	var p layoutapi.NodePlan
	if err := admin.PlanReplacement.For(old.ID).Call(a.Ctx, server, nil, &p); err != nil {
		return r, err
	}
	if p.Refusal != "" {
		return r, errors.New(p.Refusal)
	}
	var s statusapi.Status
	if err := admin.GetStatus.Call(a.Ctx, server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		return r, err
	}

	heading := "The machine that uses this token will replace " + p.Subject + ". It will:"
	join := fmt.Sprintf("Join the cluster in the zone %s. If it stands elsewhere, add --zone to its command.", old.Zone)
	err = a.ConfirmPlan(c.Yes, heading, append([]string{join}, p.Steps...))
	if err == nil && c.At == "" && !a.JSON { // a join with --at needs no quorum
		warnIfNoQuorum(a, s, old)
	}
	return servercmd.Replacement{Node: display.ShortID(old.ID), Zone: old.Zone}, err
}
