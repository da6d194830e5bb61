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
	Node   string        `arg:"" optional:"" help:"Node name, ID or ID prefix (default: this node)."`
	Zone   string        `placeholder:"ZONE" help:"Check all nodes in this zone."`
	Wait   time.Duration `placeholder:"TIME" help:"Wait up to this long until stopping is safe, such as 10m."`
	DryRun bool          `help:"Check only; do not block other nodes from stopping."`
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
		a.printf("safe to stop %s: no requests will fail\n", strings.Join(s.Nodes, ", "))
		if !c.DryRun {
			a.printf("Treated as stopped until restarted, for at most %.0f minutes. Use --dry-run to check only.\n",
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
	why := fmt.Sprintf("not safe: %s would stop without %s", s.Stops, strings.Join(s.Nodes, ", "))
	if s.Until == "" {
		return why + ". This layout never allows it; add replicas, or spread them over more zones"
	}
	return why + ". Wait until " + s.Until
}
