package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"granary/sim/campaign"
	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/sched"
)

// logOptions returns campaign options that print the nodes' log if verbose is set.
func logOptions(verbose bool) campaign.Options {
	if !verbose {
		return campaign.Options{}
	}
	out := bufio.NewWriter(os.Stdout)
	return campaign.Options{Log: func(l sched.LogLine) { fmt.Fprintln(out, l); out.Flush() }}
}

// parseShard parses a -shard value of the form i/n.
func parseShard(s string) (part, parts uint64, err error) {
	n, err := fmt.Sscanf(s, "%d/%d", &part, &parts)
	if n != 2 || err != nil || part < 1 || part > parts || fmt.Sprintf("%d/%d", part, parts) != s {
		return 0, 0, fmt.Errorf("-shard %q: want i/n with 1 <= i <= n", s)
	}
	return part, parts, nil
}

// campaignRun is the state of a campaign.
type campaignRun struct {
	flags
	summary *campaign.Summary
	failed  int // number of failures with a report
	lastErr error
}

// reportsMax is the maximum number of failures that are pictured, shrunk or written to -out.
const reportsMax = 5

// runCampaign runs the campaign's seeds.
func runCampaign(f flags) error {
	seeds, err := f.selectSeeds()
	if err != nil {
		return err
	}
	var covering []uint64
	if f.cover != "" {
		if covering, err = readSeeds(f.cover); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		seeds = append(covering, seeds...)
	}

	s := &campaignRun{flags: f, summary: campaign.NewSummary()}
	runSeed := func(seed uint64) *campaign.Result { return campaign.RunSeed(seed, f.campaignOptions()) }
	for r := range explore.RunSeeds(slices.Values(seeds), f.workers, runSeed) {
		s.recordResult(r)
		if f.cover != "" && s.summary.Seeds >= len(covering) && len(s.summary.UnreachedGoals()) == 0 {
			break
		}
	}
	if s.lastErr != nil {
		return s.lastErr
	}
	fmt.Printf("rare states, with the number of seeds that reached each:\n%s", s.summary.FormatRareStates())
	if len(seeds) > 0 {
		if err := checkDeterminism(f, seeds[0]); err != nil {
			return err
		}
	}
	failed := len(s.summary.Failed)
	fmt.Printf("%d passed, %d failed\n", s.summary.Seeds-failed, failed)
	fmt.Println(s.summary)
	if failed > 0 {
		return errFailed
	}
	if missing := s.summary.UnreachedGoals(); f.rare && len(missing) > 0 {
		return fmt.Errorf("no seed reached: %s\nIf these states are still reachable, choose new seeds with "+
			"\"make sim COVER=1\"", strings.Join(missing, "; "))
	}
	if f.cover != "" {
		return writeSeeds(f.cover, s.summary.CoveringSeeds())
	}
	return nil
}

func (cr *campaignRun) recordResult(r *campaign.Result) {
	cr.summary.Add(r)
	if r.Failed() {
		r.WriteSummary(os.Stdout)
		if cr.out == "" && cr.failed < reportsMax {
			fmt.Print(check.SavePictures(r.Violations...))
		}
		if cr.failed++; cr.failed <= reportsMax && (cr.out != "" || cr.shrink) {
			dir := ""
			if cr.out != "" {
				dir = filepath.Join(cr.out, fmt.Sprint("seed-", r.Seed))
			}
			if err := cr.shrinkAndReport(r.Plan, dir); err != nil {
				cr.lastErr = err
			}
		}
	}
	if cr.summary.Seeds%50 == 0 {
		fmt.Fprintf(os.Stderr, "%d seeds, %d failed\n", cr.summary.Seeds, len(cr.summary.Failed))
	}
}

// checkDeterminism reruns a seed in a child process with GOMAXPROCS=1 and compares the trace hashes.
func checkDeterminism(f flags, seed uint64) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self, "-seed", fmt.Sprint(seed), "-mutant", f.mutant,
		fmt.Sprintf("-swarm=%v", f.swarm), "-focus", f.focus,
		fmt.Sprintf("-calm=%v", f.calm), fmt.Sprintf("-items=%v", f.items),
		fmt.Sprintf("-small-disks=%v", f.smallDisks), fmt.Sprintf("-replicas=%d", f.replicas),
		fmt.Sprintf("-tiny-limits=%v", f.tinyLimits),
		fmt.Sprintf("-resting=%v", f.resting), fmt.Sprintf("-collect=%v", f.collect),
		fmt.Sprintf("-versions=%v", f.versions), fmt.Sprintf("-locks=%v", f.locks),
		fmt.Sprintf("-mail=%v", f.mail), fmt.Sprintf("-background=%v", f.background),
		fmt.Sprintf("-disaster=%v", f.disaster), fmt.Sprintf("-clocks=%v", f.clocks),
		fmt.Sprintf("-homes=%v", f.homes), fmt.Sprintf("-replication=%v", f.replication), "-always", f.always)
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, io.Discard
	_ = cmd.Run() // a failing seed exits with 1, and prints its hash too
	want := fmt.Sprintf("trace-hash %016x", campaign.RunSeed(seed, f.campaignOptions()).Hash)
	if !strings.Contains(out.String(), want) {
		return fmt.Errorf("seed %d is not deterministic: another process did not print %s", seed, want)
	}
	fmt.Printf("seed %d has the same trace hash in another process\n", seed)
	return nil
}
