// Package identity implements "bench identity", which measures what users and temporary credentials cost in CPU
// time. Two clusters of three real nodes, with few and with many users, run side by side: they idle during the
// same minutes and serve requests in turns, so that other load on the machine affects both alike.
package identity

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/report"
	"granary/core/store/identity"
)

const (
	fewUsers = 10
	// ratioMax is the target of every comparison.
	ratioMax = 1.1
)

// comparison is one row of the report.
type comparison struct {
	name, baselineName string
	value, baseline    float64
}

// Main runs the identity subcommand. It fails if a ratio misses its target.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	var binary string
	h.GranaryFlag(&binary)
	h.ResultsFlag()
	users := h.Flags.Int("users", identity.UsersMax, "users of the larger cluster")
	rounds := h.Flags.Int("rounds", 21, "turns of each kind of request")
	settle := h.Flags.Duration("settle", 2*time.Minute, "pause before the idle time is measured")
	idle := h.Flags.Duration("idle", 10*time.Minute, "idle time to measure")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if *users < 1 || *rounds < 1 || *idle <= 0 {
		return errors.New("-users, -rounds and -idle must be positive")
	}
	var stores [2]*store
	for i, count := range []int{fewUsers, *users} {
		c, startErr := cluster.StartThreeNodes(ctx, cluster.Options{
			Binary: binary,
			Folder: filepath.Join(h.Dir, fmt.Sprint("cluster", i+1)),
		})
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, c.Close()) }()
		stores[i] = &store{Cluster: c, users: count}
	}
	for _, s := range stores {
		if err := s.populate(ctx); err != nil {
			return err
		}
	}
	rows, err := compareRequests(ctx, stores[0], stores[1], *rounds)
	if err != nil {
		return err
	}
	fmt.Printf("idling for %v\n", *settle+*idle)
	idleRow, err := compareIdleTime(ctx, stores[0], stores[1], *settle, *idle)
	if err != nil {
		return err
	}
	table, missed := formatResults(append(rows, idleRow))
	return errors.Join(missed, h.WriteReport("identity.md", fmt.Sprintf("# The cost of users and temporary "+
		"credentials\n\nWritten by `go run ./bench identity`. %s.\n\nTwo clusters of three nodes run side by side on "+
		"one machine. Every user is in a group whose policy gives a home folder.\nA GET reads 4 KiB. Its CPU time is "+
		"that of all nodes together, and the median of %d turns of %d requests.\nThe idle time is that of one node, "+
		"averaged over all three and over %v, beginning %v after the last request.\n\n%s", h.MachineInfo, *rounds,
		requestsPerTurn, *idle, *settle, table)))
}

// formatResults returns a Markdown table, and an error for each missed target.
func formatResults(rows []comparison) (table string, missed error) {
	var lines [][]string
	for _, r := range rows {
		ratio := r.value / r.baseline
		if !(ratio <= ratioMax) { // also if nothing was measured
			missed = errors.Join(missed, fmt.Errorf("%s: the ratio is %.3f, want at most %v", r.name, ratio, ratioMax))
		}
		lines = append(lines, []string{r.name, report.FormatNumber(r.value), r.baselineName,
			report.FormatNumber(r.baseline), fmt.Sprintf("%.3f", ratio), fmt.Sprint("≤ ", ratioMax)})
	}
	return report.MarkdownTable([]string{"", "CPU", "compared with", "CPU", "ratio", "target"}, lines), missed
}
