package crash

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"granary/bench/internal/harness"
)

// Main runs the crash subcommand. It fails if "granary check" finds a fault after a kill, or if an
// acknowledged object is missing at the end.
func Main(ctx context.Context, h *harness.Harness) error {
	o := Options{Logf: func(format string, args ...any) { fmt.Printf(format+"\n", args...) }}
	h.ProgramFlag(&o.Binary, "granary", "bin/granary-failpoints", "`path` of the granary binary")
	h.WANFlag(&o.Wan)
	h.Flags.IntVar(&o.Kills, "kills", 50, "number of kills")
	h.Flags.IntVar(&o.PowerCuts, "cuts", 50, "number of power cuts")
	h.Flags.IntVar(&o.Histories, "histories", 50, "number of histories of disk errors")
	h.Flags.IntVar(&o.Parallel, "parallel", 3*runtime.GOMAXPROCS(0), "number of histories that run at once")
	h.Flags.Uint64Var(&o.Seed, "seed", uint64(time.Now().UnixNano()),
		"seed of the random choices; it does not determine the timing of the kills")
	h.Flags.DurationVar(&o.TimeLimit, "most", 0, "approximate time limit for the kills; 0: none")
	h.Flags.DurationVar(&o.Window, "window", 15*time.Second, "measurement time for each network fault")
	only := h.Flags.String("only", "",
		"run one part: kills, power, errors, frozen, hang, full, alerts, network, nat, mtu, erasure, "+
			"conversion or backup; or one that runs only on request: "+
			"packs (power cuts during their compaction) or leaks (20 minutes)")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	names := []string{"kills", "power", "errors", "frozen", "hang", "full", "alerts", "network", "nat", "mtu",
		"erasure", "conversion", "backup", "packs", "leaks"}
	if *only != "" && !slices.Contains(names, *only) {
		return fmt.Errorf("-only %s: want one of %s", *only, strings.Join(names, ", "))
	}
	o.Folder, h.KeepOnFailure = h.Dir, true
	o.Logf("binary %s, seed %d, folder %s", o.Binary, o.Seed, o.Folder)
	for _, part := range []struct {
		name string
		run  func(context.Context, Options) error
	}{
		{"kills", runAndReportKills},
		{"power", CheckPowerCuts},
		{"errors", CheckDiskErrors},
		{"frozen", CheckFrozenNodes},
		{"hang", CheckHungDisk},
		{"full", CheckFullDisk},
		{"alerts", CheckAlerts},
		{"network", NetworkFaults},
		{"nat", NATFaults},
		{"mtu", CheckMTUBlackHole},
		{"erasure", CheckErasureKills},
		{"conversion", CheckConversion},
		{"backup", CheckBackups},
		{"packs", CheckPackCompaction},
		{"leaks", CheckBlockLeaks},
	} {
		if *only != part.name && (*only != "" || part.name == "packs" || part.name == "leaks") {
			continue
		}
		if err := part.run(ctx, o); errors.Is(err, errors.ErrUnsupported) && *only == "" {
			fmt.Printf("not checked: %s: %v\n", part.name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	o.Logf("all passed")
	return nil
}

// passSuffix matches the suffix ", pass N" of a kill's cause, which is how often the failpoint had been
// reached.
var passSuffix = regexp.MustCompile(`, pass \d+`)

// runAndReportKills calls Run, and prints the totals and the number of kills at each failpoint, even after a failure.
func runAndReportKills(ctx context.Context, o Options) error {
	s, err := RunKillRounds(ctx, o)
	o.Logf("%d kills in %.0f s, %.1f a minute; longest start %.2f s, longest time without a success %.2f s",
		s.Kills, s.Took.Seconds(), float64(s.Kills)/s.Took.Minutes(), s.MaxStartup.Seconds(), s.MaxStall.Seconds())
	kills := map[string]int{}
	for cause, n := range s.KillsByCause {
		kills[passSuffix.ReplaceAllString(cause, "")] += n
	}
	for _, cause := range slices.Sorted(maps.Keys(kills)) {
		o.Logf("%6d  %s", kills[cause], cause)
	}
	return err
}
