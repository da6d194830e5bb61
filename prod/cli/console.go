package cli

import (
	"fmt"
	"strconv"
	"time"

	"granary/core/api/admin"
	"granary/core/api/audit"
)

type consoleCmd struct {
	Scope   string `default:"keys" enum:"read,keys,admin" help:"Session scope: ${enum} (default: ${default})."`
	SignOut bool   `help:"Revoke all of this node's sign-in links and sessions."`
}

// Run prints a link that signs in to the console.
func (c consoleCmd) Run(a *app) error {
	if c.SignOut {
		if err := a.ask("DELETE", "/v1/sessions", nil, nil); err != nil {
			return err
		}
		return a.print(admin.Done{}, func() { a.printf("revoked all sign-in links and sessions of this node\n") })
	}
	server, err := a.client()
	if err != nil {
		return err
	}
	return a.signInLink(server, c.Scope)
}

func (a *app) signInLink(server *client, scope string) error {
	var link admin.Link
	if err := server.call(a.ctx, "POST", "/v1/sessions", admin.NewLink{Scope: scope}, &link); err != nil {
		return err
	}
	return a.print(link, func() {
		a.printf("Open the console in a browser:\n\n  %s\n\nThe link can be used once, within %.0f minutes, and has "+
			"scope %s. For a new link, run: granary console\n", link.URL, admin.LinkValid.Minutes(), scope)
	})
}

type trafficCmd struct{}

// Run shows the requests of the last hour.
func (trafficCmd) Run(a *app) error {
	var list []audit.Minute
	if err := a.ask("GET", "/v1/traffic", nil, &list); err != nil {
		return err
	}
	return a.print(list, func() {
		t := a.table("MINUTES AGO", "REQUESTS", "DENIED", "FAILED", "RECEIVED", "SENT")
		for i, m := range list {
			if m.Requests > 0 {
				t.row(len(list)-1-i, m.Requests, m.Refused, m.Failed, approx(m.Received), approx(m.Sent))
			}
		}
		t.end("no requests to this node in the last hour")
	})
}

type refusalsCmd struct{}

// Run shows the latest refusals. Texts of clients are quoted, so that they cannot steer a terminal.
func (refusalsCmd) Run(a *app) error {
	var list []audit.Refusal
	if err := a.ask("GET", "/v1/refusals", nil, &list); err != nil {
		return err
	}
	return a.print(list, func() {
		t := a.table("TIME", "CLIENT", "KEY", "VERIFIED", "RESPONSE", "REQUEST")
		for _, r := range list {
			if r.Bucket != "" {
				r.Operation += " " + r.Bucket + "/" + r.Object
			}
			t.row(r.Time.UTC().Format(time.DateTime), r.From, strconv.Quote(r.Key), yes(r.Verified),
				fmt.Sprint(r.Status, " ", r.Error), strconv.Quote(r.Operation))
		}
		t.end("no denied requests since this node started")
	})
}
