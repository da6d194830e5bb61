package clustercmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
	"granary/core/service/diagnosis"
	"granary/core/service/restart"
	"granary/prod/internal/cli/internal/app"
)

type nodeOKToStopCmd struct {
	Node   string        `arg:"" optional:"" help:"Node name, ID or ID prefix (default: this node)."`
	Zone   string        `placeholder:"ZONE" help:"Check all nodes in this zone."`
	Wait   time.Duration `placeholder:"TIME" help:"Wait up to this long until stopping is safe, such as 10m."`
	DryRun bool          `help:"Check only; do not block other nodes from stopping."`
}

// Run checks whether a node or zone can be stopped without failing requests, and returns an error if not.
func (c nodeOKToStopCmd) Run(a *app.App) error {
	op := admin.RequestStopPermit
	if c.DryRun {
		op = admin.CheckStop
	}

	s, err := AwaitSafeToStop(a, op, clusterapi.StopCheckQuery{Node: c.Node, Zone: c.Zone}, time.Now().Add(c.Wait))
	if err != nil {
		return err
	}
	if !s.OKToStop {
		return errors.Join(a.PrintResult(s, func() {}), errors.New(UnsafeStopReason(s)))
	}

	return a.PrintResult(s, func() {
		outcome := "no requests will fail"
		if len(s.StoppedServices) > 0 {
			outcome = "no S3 requests will fail, but no other node takes over " + phrase.JoinNames(s.StoppedServices)
		}
		a.Printf("safe to stop %s: %s\n", strings.Join(s.Nodes, ", "), outcome)
		if !c.DryRun {
			a.Printf("Treated as stopped until restarted, for at most %.0f minutes. Use --dry-run to check only.\n",
				restart.PermitTTL.Minutes())
		}
	})
}

// AwaitSafeToStop repeats a stop check until stopping is safe, can never become safe, or the deadline passes.
// It reports each new reason for waiting on standard error.
func AwaitSafeToStop[In any](a *app.App, op route.Operation[In, diagnosis.StopCheck], in In,
	deadline time.Time) (diagnosis.StopCheck, error) {
	for lastReason := ""; ; a.SleepPollInterval() {
		var s diagnosis.StopCheck
		err := app.Call(a, op, in, &s)
		if err != nil || s.OKToStop || s.Until == "" || !time.Now().Before(deadline) {
			return s, err
		}
		if reason := UnsafeStopReason(s); reason != lastReason {
			fmt.Fprintf(a.Err, "%s\n", reason)
			lastReason = reason
		}
	}
}

// UnsafeStopReason explains why stopping the nodes is unsafe, and under which condition it becomes safe.
func UnsafeStopReason(s diagnosis.StopCheck) string {
	reason := fmt.Sprintf("not safe: %s would stop without %s", s.Impact, strings.Join(s.Nodes, ", "))
	if s.Remedy != "" {
		return reason + ", because " + s.Remedy
	}
	if s.Until == "" {
		return reason + ". This layout never allows it; add replicas, spread them over more zones, or accept the " +
			"outage and stop the process yourself"
	}
	return reason + ". Wait until " + s.Until
}
