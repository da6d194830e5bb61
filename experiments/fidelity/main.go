// Command fidelity runs the studies in its directory both in the simulator and on real processes, and writes a table
// that compares their latencies. It needs Linux and root. README.md describes the method.
package main

import (
	"context"
	"flag"
	"fmt"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"granary/bench/report"
	"granary/experiments/study"
	"granary/sim/testbed"
	"granary/sim/testbed/abd"
)

// tolerances are the largest accepted differences, in percent of the real latency.
var tolerances = []struct {
	column  string
	percent float64
}{{"p50_ms", 15}, {"p90_ms", 15}, {"p99_ms", 30}}

// missesMax is the number of rows that may exceed a tolerance.
const missesMax = 2

// ownStores are the stores that are not built into studies, by the name of the study that measures them.
var ownStores = map[string]map[string]testbed.OpenFunc{"abd": {"abd": abd.Open(true)}}

func main() {
	study.Init(ownStores["abd"])
	bin := flag.String("bin", "bin", "`directory` with the binaries granary and wan, which also receives the results")
	only := flag.String("only", "*", "`pattern` of the studies to run")
	var o study.Options
	flag.IntVar(&o.Seeds, "seeds", 0, "`number` of seeds, instead of the studies' own")
	flag.IntVar(&o.Parallel, "parallel", 0, "`number` of a study's runs at a time")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *bin, *only, o); err != nil {
		fmt.Fprintln(os.Stderr, "fidelity:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, bin, only string, o study.Options) error {
	files, _ := filepath.Glob(filepath.Join("experiments", "fidelity", only+".toml"))
	if len(files) == 0 {
		return fmt.Errorf("no study matches %q; run this command at the top of the checkout", only)
	}
	bin, err := filepath.Abs(bin)
	if err != nil {
		return err
	}
	machine, err := report.DescribeMachine(ctx, os.TempDir())
	if err != nil {
		return err
	}

	page := "Latencies in ms, as simulated / real. The machine had " + machine + ".\n\n" +
		"| Study | Requests | p50 | p90 | p99 | Within tolerance |\n|---|---|---|---|---|---|\n"
	o.Programs = map[string]string{"granary": filepath.Join(bin, "granary"), "wan": filepath.Join(bin, "wan")}
	o.Progress = os.Stdout
	misses := 0
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".toml")
		o.Stores = ownStores[name]
		summaries := map[string]study.Table{}
		for _, mode := range []string{"real", "simulated"} {
			o.Out, o.Real = filepath.Join(bin, "fidelity", name, mode), mode == "real"
			if summaries[mode], err = study.Run(ctx, file, o); err != nil {
				return fmt.Errorf("%s, %s: %w", name, mode, err)
			}
		}
		rows, missed := compare(name, summaries["simulated"], summaries["real"])
		page, misses = page+rows, misses+missed
	}

	fmt.Print("\n", page)
	if err := os.WriteFile(filepath.Join(bin, "fidelity", "table.md"), []byte(page), 0o666); err != nil {
		return err
	}
	if misses > missesMax {
		return fmt.Errorf("%d rows exceed a tolerance, but at most %d may", misses, missesMax)
	}
	return nil
}

// compare returns the table's rows for a study, and how many of them miss a tolerance. It compares the time of the
// faults if there are any. A row without any percentile in both modes shows nothing, and so counts as a miss.
func compare(name string, simulated, real study.Table) (rows string, misses int) {
	phase := "all"
	if len(simulated.Where(study.Row{"phase": "during"})) > 0 {
		phase = "during"
	}
	for _, model := range simulated.Where(study.Row{"phase": phase}) {
		var measured study.Row
		kind := study.Row{"clients": model["clients"], "operation": model["operation"], "phase": phase}
		if found := real.Where(kind); len(found) > 0 {
			measured = found[0]
		}

		rows += fmt.Sprintf("| %s | %s, %s |", name, model["clients"], model["operation"])
		compared, exceeded := 0, 0
		for _, t := range tolerances {
			a, b := model.Number(t.column), measured.Number(t.column)
			difference := 100 * (a - b) / b
			if math.IsNaN(difference) {
				rows += " – |"
				continue
			}
			rows += fmt.Sprintf(" %.0f / %.0f (%+.0f %%) |", a, b, difference)
			if compared++; math.Abs(difference) > t.percent {
				exceeded++
			}
		}
		if compared > 0 && exceeded == 0 {
			rows += " yes |\n"
		} else {
			rows, misses = rows+" **no** |\n", misses+1
		}
	}
	return rows, misses
}
