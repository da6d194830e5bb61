// Command sim runs simulated clusters under faults and checks their clients' histories.
//
//	sim -seed N              replay one seed and print its trace hash
//	sim -plan FILE           replay a plan
//	sim -seeds N             run N seeds from a random start; exit with 1 if any fails
//	sim -first F -seeds N    run N seeds starting at F
//	sim -list FILE           run the seeds listed in a file
//	sim -shard 2/8 …         run the second of eight shards of a campaign
//	sim -swarm …             use swarm testing, which finds most bugs sooner
//	sim -focus TOPIC …       run only short plans that exercise one feature, such as erasure
//	sim -focus model …       check requests of all kinds against the reference model; with -calm, without faults
//	sim -items …             run only K2V clients
//	sim -mail …              run mail servers and their clients
//	sim -homes …             put every seed on home connections, not just a third
//	sim -disaster …          end every seed with the loss of any subset of the nodes, not just some
//	sim -always KIND,…       enable these fault kinds in every seed
//
// -shrink minimizes a failing seed or plan. -out DIR writes a full report: a summary, the plan, the nodes'
// log, porcupine's visualization, a space-time diagram of the messages and a trace.
//
// With -rare, a campaign fails unless it reaches all required rare states. With -cover FILE it runs the seeds
// of that file, and then its own until they have reached them all. It replaces the file with a small subset that still
// does, for use with -list.
//
// A seed and a commit fully determine a run, which has the same trace hash on every machine.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"granary/core/layout"
	"granary/prod/textfile"
	"granary/sim/campaign"
	"granary/sim/fault"
	"granary/sim/sched"
)

// flags holds the parsed command-line flags.
type flags struct {
	seed        int64
	plan, shard string
	first       int64
	seeds       uint64
	list, cover string
	verbose     bool
	shrink      bool
	runs        int
	out         string
	rare        bool
	mutant      string
	workers     int
	calm, items bool
	resting     bool
	versions    bool
	locks, mail bool
	clocks      bool
	collect     bool
	smallDisks  bool
	tinyLimits  bool
	replicas    int
	background  bool
	replication bool
	homes       bool
	swarm       bool
	disaster    bool
	always      string
	focus       string
}

func parseFlags() (f flags) {
	flag.Int64Var(&f.seed, "seed", -1, "replay this seed")
	flag.StringVar(&f.plan, "plan", "", "replay the plan in this file")
	flag.Int64Var(&f.first, "first", -1, "first seed of a campaign; -1 picks a random seed")
	flag.StringVar(&f.list, "list", "", "run the seeds in this file, one per line")
	flag.StringVar(&f.cover, "cover", "", "add seeds to this file until they reach all rare states")
	flag.Uint64Var(&f.seeds, "seeds", 100, "number of seeds of a campaign")
	flag.StringVar(&f.shard, "shard", "1/1", "run shard i of n of the campaign's seeds, written as i/n")
	flag.BoolVar(&f.verbose, "v", false, "print the nodes' log lines (with -seed or -plan)")
	flag.BoolVar(&f.shrink, "shrink", false, "minimize a failing plan and print it")
	flag.IntVar(&f.runs, "runs", 400, "maximum number of simulations for -shrink")
	flag.StringVar(&f.out, "out", "", "write full failure reports to this directory")
	flag.BoolVar(&f.rare, "rare", false, "fail if a required rare state is never reached")
	flag.StringVar(&f.mutant, "mutant", "",
		"comma-separated mutants to enable; see sim/cmd/mutants")
	flag.IntVar(&f.workers, "workers", runtime.NumCPU(), "number of seeds to run in parallel")
	flag.BoolVar(&f.swarm, "swarm", false, "make most seeds short, with a few workloads and kinds of fault")
	flag.StringVar(&f.focus, "focus", "", "run only the plans of one topic: "+strings.Join(campaign.Topics(), ", "))
	flag.BoolVar(&f.calm, "calm", false, "inject no faults")
	flag.BoolVar(&f.items, "items", false, "run only K2V clients, with more operations")
	flag.BoolVar(&f.versions, "versions", false, "enable bucket versioning in every seed")
	flag.IntVar(&f.replicas, "replicas", 0, "run conditional writes with this many replicas while stores are lost")
	flag.BoolVar(&f.smallDisks, "small-disks", false, "make the nodes run out of space in every seed")
	flag.BoolVar(&f.tinyLimits, "tiny-limits", false, "lower the batch, page and message limits in every seed")
	flag.BoolVar(&f.locks, "locks", false, "enable bucket versioning and object lock in every seed")
	flag.BoolVar(&f.clocks, "clocks", false, "make clocks wrong by years in every seed, except with -mail or -focus")
	flag.BoolVar(&f.background, "background", false, "add a webhook and a bucket with lifecycle rules to every seed")
	flag.BoolVar(&f.replication, "replication", false, "replicate every bucket to an external store")
	flag.BoolVar(&f.homes, "homes", false, "give the zones of every seed slow uplinks, and some of them NAT")
	flag.BoolVar(&f.disaster, "disaster", false, "end every seed with the loss of a random subset of the nodes")
	flag.BoolVar(&f.mail, "mail", false, "run only mail servers and their clients")
	flag.BoolVar(&f.resting, "resting", false, "pause anti-entropy until all faults are healed")
	flag.BoolVar(&f.collect, "collect", false, "collect tombstones early in every seed")
	flag.StringVar(&f.always, "always", "", "comma-separated fault kinds to enable in every seed")
	flag.Parse()
	return f
}

func (f *flags) campaignOptions() campaign.Options {
	o := campaign.Options{
		NoFaults:         f.calm,
		Items:            f.items,
		PauseAntiEntropy: f.resting,
		FastGC:           f.collect,
		Clocks:           f.clocks,
		Replicas:         f.replicas,
		TinyLimits:       f.tinyLimits,
		Versions:         f.versions,
		Locks:            f.locks,
		Mail:             f.mail,
		Background:       f.background,
		Replication:      f.replication,
		Homes:            f.homes,
		Swarm:            f.swarm,
		Focus:            f.focus,
		Disaster:         f.disaster,
		SmallDisks:       f.smallDisks,
	}
	if f.mutant != "" {
		o.Mutants = strings.Split(f.mutant, ",")
	}
	if f.always != "" {
		for _, kind := range strings.Split(f.always, ",") {
			o.Always = append(o.Always, fault.Kind(kind))
		}
	}
	return o
}

func main() {
	f := parseFlags()
	debug.SetGCPercent(400)
	var err error
	switch {
	case f.mutant != "" && !sched.MutantsBuilt:
		err = errors.New("this binary was built without mutants; see sim/cmd/mutants for how to build with them")
	case f.focus != "" && !slices.Contains(campaign.Topics(), f.focus):
		err = fmt.Errorf("-focus %q: want one of %s", f.focus, strings.Join(campaign.Topics(), ", "))
	case f.replicas != 0 && (f.replicas < 2 || f.replicas > layout.ReplicasMax):
		err = fmt.Errorf("-replicas %d: want 2 to %d", f.replicas, layout.ReplicasMax)
	case f.replicas != 0 && (f.swarm || f.focus != "" || f.clocks || f.smallDisks):
		err = errors.New("-replicas cannot be combined with -swarm, -focus, -clocks or -small-disks")
	case (f.swarm || f.focus != "" || f.replicas != 0) && ((f.calm && f.focus != "model") || f.items ||
		f.resting || f.collect || f.versions || f.locks || f.mail || f.background || f.replication || f.homes ||
		slices.ContainsFunc(f.campaignOptions().Always, func(k fault.Kind) bool { return !k.IsExtra() })):
		err = errors.New("-swarm, -focus and -replicas draw the features of each seed, so they cannot " +
			"be combined with flags that select them")
	case f.plan != "":
		var p *campaign.Plan
		if p, err = loadPlan(f.plan); err == nil {
			p.Mutants = append(p.Mutants, f.campaignOptions().Mutants...)
			err = replayPlan(f, p)
		}
	case f.seed >= 0:
		err = replayPlan(f, campaign.DrawPlan(uint64(f.seed), f.campaignOptions()))
	default:
		err = runCampaign(f)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var errFailed = errors.New("violations were found")

func loadPlan(file string) (*campaign.Plan, error) {
	text, err := textfile.ReadList(file)
	if err != nil {
		return nil, err
	}
	p, err := campaign.ReadPlan(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	p.File = file
	return p, nil
}

// replayPlan runs one plan and prints a full report.
func replayPlan(f flags, p *campaign.Plan) error {
	r := campaign.Run(p, logOptions(f.verbose))
	t := campaign.NewSummary()
	t.Add(r)
	switch {
	case r.Failed() && f.out == "":
		r.WriteReport(os.Stdout)
	case r.Failed():
		r.WriteSummary(os.Stdout)
	}
	fmt.Print(r.Responses, r.VersionResponses, t.FormatRareStates())
	fmt.Println(t)
	fmt.Printf("trace-hash %016x\n", r.Hash)
	if !r.Failed() {
		return nil
	}
	if err := f.shrinkAndReport(p, f.out); err != nil {
		return err
	}
	return errFailed
}

// shrinkAndReport shrinks a failing plan and writes its reports, as requested by -shrink and -out.
func (f *flags) shrinkAndReport(p *campaign.Plan, dir string) error {
	if dir != "" {
		if err := campaign.ReportFiles(p).WriteDir(dir); err != nil {
			return err
		}
	}
	if f.shrink {
		small, err := campaign.Shrink(p, f.runs, func(s string) { fmt.Fprintln(os.Stderr, s) })
		if err != nil {
			return err
		}
		fmt.Print(small)
		if dir != "" {
			dir = filepath.Join(dir, "shrunk")
			if err := campaign.ReportFiles(small).WriteDir(dir); err != nil {
				return err
			}
		}
	}
	if dir != "" {
		fmt.Println("see", dir)
	}
	return nil
}
