package cli

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/service/restart"
)

type nodeStopCheckCmd struct {
	Node   string        `arg:"" optional:"" help:"Id, a prefix of it, or name. Without: the node here."`
	Zone   string        `placeholder:"ZONE" help:"All nodes of this zone."`
	Wait   time.Duration `placeholder:"TIME" help:"Wait so long until the answer is yes: 10m."`
	DryRun bool          `help:"Only ask: a yes does not keep other nodes from stopping."`
}

// Run says whether nodes may stop now. It fails if they may not.
func (c nodeStopCheckCmd) Run(a *app) error {
	method, path := "POST", "/v1/stop-check?"+url.Values{"node": {c.Node}, "zone": {c.Zone}}.Encode()
	if c.DryRun {
		method = "GET"
	}
	s, err := a.awaitYes(method, path, time.Now().Add(c.Wait))
	if err != nil {
		return err
	}
	if !s.May {
		return errors.Join(a.print(s, func() {}), errors.New(refusedStop(s)))
	}
	return a.print(s, func() {
		a.printf("yes: %s may stop, and all requests go on\n", strings.Join(s.Nodes, ", "))
		if !c.DryRun {
			a.printf("It counts as stopped until it is back, for %.0f minutes at most. --dry-run only asks\n",
				restart.PermitTime.Minutes())
		}
	})
}

// awaitYes asks until nodes may stop, or never may, or the time is over. It tells for what it waits.
func (a *app) awaitYes(method, path string, end time.Time) (admin.StopCheck, error) {
	for said := ""; ; a.pause() {
		var s admin.StopCheck
		err := a.ask(method, path, nil, &s)
		if err != nil || s.May || s.Until == "" || !time.Now().Before(end) {
			return s, err
		}
		if why := refusedStop(s); why != said {
			fmt.Fprintf(a.Err, "%s\n", why)
			said = why
		}
	}
}

// refusedStop says why nodes may not stop, and when they may.
func refusedStop(s admin.StopCheck) string {
	why := fmt.Sprintf("no: %s would stop without %s", s.Stops, strings.Join(s.Nodes, ", "))
	if s.Until == "" {
		return why + ". That is always so with this layout; more copies, or copies in more sites, would help"
	}
	return why + ". Wait until " + s.Until
}
