// Package load implements "bench load", which measures what each feature costs through each of its interfaces, beside
// an earlier build and the peers that are present. All of them sync what they acknowledge.
//
// A suite is a series of tasks on a new store, with inputs from a seed. The systems take turns, because absolute times
// drift by more than the effect of most changes, whereas ratios within a run are stable.
package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

// The peers that are looked up in $PATH.
const (
	dovecotPeer report.System = "Dovecot"
	resticPeer  report.System = "restic"
	rclonePeer  report.System = "rclone"
)

// suite is a series of tasks.
type suite struct {
	name    string
	peers   []report.System
	measure func(*trial)
	isLarge bool // selects the large input, or three nodes and 16 clients for single requests
}

var suites = []suite{
	{"s3", []report.System{report.Garage, report.MinIO}, measureS3, false},
	{"s3-three", []report.System{report.Garage, report.MinIO, report.MinIOWithTLS}, measureS3, true},
	{"k2v", []report.System{report.Garage}, measureK2V, false},
	{"k2v-three", []report.System{report.Garage}, measureK2V, true},
	{"website", []report.System{report.Garage}, measureWebsite, false},
	{"commands", []report.System{report.Garage}, measureCommands, false},
	{"mail-small", []report.System{dovecotPeer}, measureMail, false},
	{"mail-large", []report.System{dovecotPeer}, measureMail, true},
	{"backup-small", []report.System{resticPeer}, measureBackup, false},
	{"backup-large", []report.System{resticPeer}, measureBackup, true},
	{"bulk-small", []report.System{rclonePeer}, measureBulk, false},
	{"bulk-large", []report.System{rclonePeer}, measureBulk, true},
}

// settings holds what all trials share.
type settings struct {
	*cluster.Selection
	seed      uint64
	encrypted bool
	cheapCPU  bool
}

// Main runs the load subcommand. A trial replaces only its own saved results, so a report can be built from several
// runs.
func Main(ctx context.Context, h *harness.Harness) (failed error) {
	var names []string
	for _, s := range suites {
		names = append(names, s.name)
	}
	s := &settings{Selection: cluster.SelectionFlags(h.Flags, report.AllSystems, names)}
	h.ResultsFlag()
	rounds := h.Flags.Int("rounds", 3, "turns of each system, of which the median counts")
	h.Flags.Uint64Var(&s.seed, "seed", 1, "seed of the inputs")
	h.Flags.BoolVar(&s.encrypted, "encrypted", false, "enable granary's encryption at rest")
	h.Flags.BoolVar(&s.cheapCPU, "cheap-cpu", false, "switch off the AES and AVX instructions in servers written in Go")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	s.Binaries[report.MinIOWithTLS] = s.Binaries[report.MinIO]
	for _, peer := range []report.System{dovecotPeer, resticPeer, rclonePeer} {
		path, _ := exec.LookPath(strings.ToLower(string(peer))) // an absent peer is left out
		s.Binaries[peer] = &path
	}
	dataFile := filepath.Join(cmp.Or(h.ResultsDir, h.Dir), "load.csv")
	results, err := report.Load(dataFile)
	if err != nil {
		return err
	}

	for _, suite := range suites {
		for round := range *rounds {
			for column, system := range append([]report.System{report.Current, report.Before}, suite.peers...) {
				if !s.Includes(suite.name, system) || ctx.Err() != nil {
					continue
				}
				dir := filepath.Join(h.Dir, fmt.Sprint(suite.name, "-", round, "-", column))
				t := &trial{settings: s, ctx: ctx, isLarge: suite.isLarge, dir: dir}
				t.Trial = report.Trial{Results: results, Scenario: suite.name, System: system}
				if round == 0 {
					t.DiscardEarlier()
					t.Notef("seed %d, %d rounds; %s", s.seed, *rounds, h.MachineInfo)
				}
				failed = errors.Join(failed, t.run(suite.measure), results.Save(dataFile), h.RemoveUnlessKept(t.dir))
			}
		}
	}
	fmt.Print("\n", formatTable(results))
	return errors.Join(failed, ctx.Err())
}

// formatTable returns each measurement of the current build, beside those of the earlier build and the best peer. It
// leaves wall times to the data file.
func formatTable(r *report.Results) string {
	var lines [][]string
	for _, s := range suites {
		for _, own := range r.Rows {
			isShown := own.Note == "" && !strings.HasSuffix(own.Measurement, wallTime)
			if own.Scenario != s.name || own.System != report.Current || !isShown {
				continue
			}
			line := []string{s.name, own.Measurement, report.FormatNumber(own.Median)}
			for _, systems := range [][]report.System{{report.Before}, s.peers} {
				others := slices.DeleteFunc(slices.Clone(r.Rows), func(row report.Row) bool {
					isSameTask := row.Scenario == s.name && row.Measurement == own.Measurement
					return !isSameTask || !slices.Contains(systems, row.System)
				})
				if len(others) == 0 {
					line = append(line, "", "")
					continue
				}
				best := slices.MinFunc(others, func(a, b report.Row) int { return cmp.Compare(a.Median, b.Median) })
				line = append(line, fmt.Sprint(best.System, " ", report.FormatNumber(best.Median)),
					fmt.Sprintf("%.2f", own.Median/best.Median))
			}
			lines = append(lines, line)
		}
	}
	head := []string{"suite", "measurement", "granary", "earlier build", "ratio", "best peer", "ratio"}
	return report.MarkdownTable(head, lines)
}
