package accesscmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/app"
)

// Console is the command granary console.
type Console struct {
	Scope   string `default:"keys" enum:"read,keys,admin" help:"Session scope: ${enum} (default: ${default})."`
	SignOut bool   `help:"Revoke all of this node's sign-in links and sessions."`
}

// Run prints a sign-in link for the console, or revokes all links and sessions.
func (c Console) Run(a *app.App) error {
	if c.SignOut {
		return app.CallAndPrintSuccess(a, admin.SignOutAll, nil,
			"revoked all sign-in links and sessions of this node\n")
	}
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	return PrintSignInLink(a, server, c.Scope)
}

// FirstSessionScope is the scope of the link that init and join print. The operator who sets up a node goes on to
// invite nodes and to configure replication, which need it.
const FirstSessionScope = "admin"

// PrintConsoleOfOwnNode prints the address of the console of this process's node. It prints a sign-in link
// only to a terminal, because any other output could be a service log.
func PrintConsoleOfOwnNode(a *app.App, server *app.Client, url string) error {
	if app.IsTerminal(a.Out) {
		return PrintSignInLink(a, server, FirstSessionScope)
	}
	a.Printf("The console is at %s. For a sign-in link, run: %s console%s\n", url, a.ProgramName(),
		a.FormatDataDirFlag())
	return nil
}

// PrintSignInLink creates a sign-in link with the given scope, and prints it.
func PrintSignInLink(a *app.App, server *app.Client, scope string) error {
	var link accessapi.ExpiringURL
	if err := admin.CreateSignInLink.Call(a.Ctx, server, accessapi.SignInLinkRequest{Scope: scope}, &link); err != nil {
		return err
	}
	return a.PrintResult(link, func() {
		a.Printf("Open the console in a browser:\n\n  %s\n\nThe link can be used once, within %.0f minutes, and has "+
			"scope %s. For a new link, run: granary console\n", link.URL, route.SignInLinkLifetime.Minutes(), scope)
	})
}
