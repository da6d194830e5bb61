package cli

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
)

type consoleCmd struct {
	Scope   string `default:"keys" enum:"read,keys,admin" help:"Session scope: ${enum} (default: ${default})."`
	SignOut bool   `help:"Revoke all of this node's sign-in links and sessions."`
}

// Run prints a sign-in link for the console, or revokes all links and sessions.
func (c consoleCmd) Run(a *app) error {
	if c.SignOut {
		return callAndPrintSuccess(a, admin.SignOutAll, nil,
			"revoked all sign-in links and sessions of this node\n")
	}
	server, err := a.newAdminClient()
	if err != nil {
		return err
	}
	return a.printSignInLink(server, c.Scope)
}

// firstSessionScope is the scope of the link that init and join print. The operator who sets up a node goes on to
// invite nodes and to configure replication, which need it.
const firstSessionScope = "admin"

// printConsoleOfOwnNode prints the address of the console of this process's node. It prints a sign-in link
// only to a terminal, because any other output could be a service log.
func (a *app) printConsoleOfOwnNode(server *adminClient, url string) error {
	if isTerminal(a.Out) {
		return a.printSignInLink(server, firstSessionScope)
	}
	a.printf("The console is at %s. For a sign-in link, run: %s console%s\n", url, a.programName(),
		a.formatDataDirFlag())
	return nil
}

func (a *app) printSignInLink(server *adminClient, scope string) error {
	var link accessapi.ExpiringURL
	if err := admin.CreateSignInLink.Call(a.ctx, server, accessapi.SignInLinkRequest{Scope: scope}, &link); err != nil {
		return err
	}
	return a.printResult(link, func() {
		a.printf("Open the console in a browser:\n\n  %s\n\nThe link can be used once, within %.0f minutes, and has "+
			"scope %s. For a new link, run: granary console\n", link.URL, route.SignInLinkLifetime.Minutes(), scope)
	})
}

type trafficCmd struct{}

// Run shows the node's request counts for each minute of the last hour.
func (trafficCmd) Run(a *app) error {
	return callAndPrint(a, admin.GetTraffic, nil, func(list []audit.MinuteStats) {
		t := a.newTable("MINUTES AGO", "REQUESTS", "DENIED", "FAILED", "RECEIVED", "SENT")
		for i, m := range list {
			if m.Requests > 0 {
				t.addRow(len(list)-1-i, m.Requests, m.Denied, m.Failed, formatSize(m.Received), formatSize(m.Sent))
			}
		}
		t.flush("no requests to this node in the last hour")
	})
}

type deniedRequestsCmd struct{}

// Run lists the latest denied requests. Client-supplied strings are quoted, so that they cannot inject
// terminal escape sequences.
func (deniedRequestsCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListDeniedRequests, nil, func(list []audit.DeniedRequest) {
		names := a.fetchKeyNames()
		t := a.newTable("TIME", "CLIENT", "KEY", "VERIFIED", "RESPONSE", "REQUEST")
		for _, r := range list {
			if r.Bucket != "" {
				r.Operation += " " + r.Bucket + "/" + r.Object
			}
			t.addRow(r.Time.UTC().Format(time.DateTime), r.From, strconv.Quote(cmp.Or(names[r.Key], r.Key)),
				yesNo(r.Verified), fmt.Sprint(r.Status, " ", r.Error), strconv.Quote(r.Operation))
		}
		t.flush("no denied requests since this node started")
	})
}
