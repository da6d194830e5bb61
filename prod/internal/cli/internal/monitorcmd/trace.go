package monitorcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/tracing"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// Trace is the command granary trace.
type Trace struct {
	Bucket      string        `placeholder:"NAME" help:"Show only requests for this bucket."`
	Prefix      string        `placeholder:"PREFIX" help:"Show only object and K2V partition keys with this prefix."`
	Key         string        `placeholder:"KEY" help:"Show only requests of this access key (name or ID)."`
	Operation   string        `placeholder:"NAME" help:"Show only this operation, such as PutObject."`
	Status      string        `placeholder:"STATUS" xor:"status" help:"Show only this status (404) or class (5xx)."`
	Errors      bool          `xor:"status" help:"Show only requests with a status of 400 or above."`
	MinDuration time.Duration `placeholder:"DURATION" help:"Show only requests that took at least this long."`
	Node        string        `placeholder:"NODE" help:"Show only requests that this node served."`
	Count       uint          `placeholder:"N" help:"Exit after N requests."`
}

// Run prints one line for each request that the cluster completes, until it is interrupted. Notices about missing
// requests go to standard error, so that the output of --json contains only requests.
func (t Trace) Run(a *app.App) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	query := monitorapi.TraceQuery{
		Node:        t.Node,
		Bucket:      t.Bucket,
		Prefix:      t.Prefix,
		Key:         t.Key,
		Operation:   t.Operation,
		Status:      t.Status,
		MinDuration: t.MinDuration.String(),
	}
	if t.Errors {
		query.Status = "errors"
	}

	var failing []string
	for shown := uint(0); ; {
		var batch tracing.TraceBatch
		err := admin.TraceRequests.Call(a.Ctx, server, query, &batch)
		if a.Ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		if batch.Cursor == "" {
			return errors.New("the server returned no cursor: does it run a different version?")
		}
		if query.Cursor == "" {
			fmt.Fprintln(a.Err, "Tracing requests as they complete. Press Ctrl-C to stop.")
		}
		query.Cursor, failing = batch.Cursor, printTraceGaps(a, batch.Gaps, failing)
		for _, r := range batch.Requests {
			if !a.JSON {
				a.Printf("%s\n", app.EscapeTerminalLine(formatTracedRequest(r)))
			} else if err := json.NewEncoder(a.Out).Encode(r); err != nil {
				return err
			}
			shown++
			if shown == t.Count {
				return nil
			}
		}
	}
}

// printTraceGaps reports missing requests, and returns the nodes that cannot be read. Given the previous result,
// it reports such a node only when it fails and when it returns.
func printTraceGaps(a *app.App, gaps []tracing.TraceGap, failedBefore []string) (failing []string) {
	notice := func(format string, args ...any) {
		fmt.Fprintln(a.Err, "granary: "+app.EscapeTerminalLine(fmt.Sprintf(format, args...)))
	}
	for _, g := range gaps {
		if g.Dropped > 0 {
			notice("dropped %s of %s, because they were not read in time: use a filter", display.Count(int(g.Dropped),
				"request"), g.Node)
		}
		if g.Interrupted {
			notice("requests of %s may be missing: it restarted or was not read for a while", g.Node)
		}
		if g.Error != "" {
			failing = append(failing, g.Node)
			if !slices.Contains(failedBefore, g.Node) {
				notice("cannot trace %s: %s", g.Node, g.Error)
			}
		}
	}

	for _, node := range failedBefore {
		if !slices.Contains(failing, node) {
			notice("tracing %s again", node)
		}
	}
	return failing
}

// formatTracedRequest describes a request in one line. It lists the phases that took at least a twentieth of the
// time, longest first.
func formatTracedRequest(r tracing.TracedRequest) string {
	fields := []string{r.Time.UTC().Format("15:04:05.000"), r.Node, strconv.Itoa(r.Status),
		fmt.Sprintf("%8s", formatMillis(r.DurationMillis)), r.Operation}
	if r.Bucket != "" {
		fields = append(fields, strconv.Quote(r.Bucket+"/"+r.Object))
	}
	if r.Error != "" {
		fields = append(fields, r.Error)
	}
	if n := r.Received + r.Sent; n > 0 {
		fields = append(fields, display.Size(n))
	}

	var phases []string
	for _, name := range slices.SortedFunc(maps.Keys(r.PhasesMillis), func(x, y string) int {
		return cmp.Or(cmp.Compare(r.PhasesMillis[y], r.PhasesMillis[x]), cmp.Compare(x, y))
	}) {
		if ms := r.PhasesMillis[name]; ms >= r.DurationMillis/20 {
			phases = append(phases, name+" "+formatMillis(ms))
		}
	}

	if r.SlowestReplica != "" {
		phases = append(phases, "slowest replica "+r.SlowestReplica+" "+formatMillis(r.ReplicaWaitMillis))
	}
	return strings.Join(append(fields, "["+strings.Join(phases, ", ")+"]", r.From, r.RequestID), " ")
}

// formatMillis formats a number of milliseconds as a short duration.
func formatMillis(ms float64) string {
	switch {
	case ms >= 1000:
		return fmt.Sprintf("%.2fs", ms/1000)
	case ms >= 10:
		return fmt.Sprintf("%.0fms", ms)
	}
	return fmt.Sprintf("%.2fms", ms)
}
