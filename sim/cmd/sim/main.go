// Command sim runs simulated clusters under faults and judges the histories of their clients.
//
//	sim -seed N              replays one seed, and ends with its trace hash
//	sim -plan FILE           replays a plan
//	sim -seeds N             runs N seeds from a random start; exits with 1 if any fails
//	sim -first F -seeds N    runs N seeds from F on
//	sim -list FILE           runs the seeds in a file
//	sim -shard 2/8 …         the second of eight parts of a campaign
//	sim -items …             runs only the clients of K2V items
//	sim -mail …              runs mail servers and their clients
//	sim -always KIND,…       adds these kinds of faults to every seed
//
// With -shrink a failing seed or plan is made smaller. With -out DIR a full report is written: the report,
// the plan, the nodes' log, porcupine's picture, a space-time diagram of the messages, and a trace.
//
// A campaign runs the plans of -corpus first. With -rare it fails if it never reaches one of the rare states
// on the list. With -cover FILE it writes a small subset of its seeds that reaches them all, for -list.
//
// A seed and a commit determine a run exactly: it has the same hash on every machine.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"

	"granary/sim/campaign"
	"granary/sim/fault"
	"granary/sim/sched"
)

// flags are the command line.
type flags struct {
	seed        int64
	plan, shard string
	first       int64
	seeds       uint64
	list, cover string
	verbose     bool
	shrink      bool
	runs        int
	out, corpus string
	rare        bool
	mutant      string
	workers     int
	calm, items bool
	resting     bool
	versions    bool
	locks, mail bool
	collect     bool
	background  bool
	always      string
}

func parse() (f flags) {
	flag.Int64Var(&f.seed, "seed", -1, "replay this seed")
	flag.StringVar(&f.plan, "plan", "", "replay the plan in this file")
	flag.Int64Var(&f.first, "first", -1, "first seed of a campaign; -1: a random one")
	flag.StringVar(&f.list, "list", "", "run the seeds in this file, one per line")
	flag.StringVar(&f.cover, "cover", "", "write a few seeds that reach all rare states to this file")
	flag.Uint64Var(&f.seeds, "seeds", 100, "number of seeds of a campaign")
	flag.StringVar(&f.shard, "shard", "1/1", "part i of n of the campaign's seeds, as i/n")
	flag.BoolVar(&f.verbose, "v", false, "print the nodes' log lines (with -seed or -plan)")
	flag.BoolVar(&f.shrink, "shrink", false, "make a failing plan smaller, and print it")
	flag.IntVar(&f.runs, "runs", 400, "with -shrink: simulations that may be run for it")
	flag.StringVar(&f.out, "out", "", "write full reports of failures into this folder")
	flag.StringVar(&f.corpus, "corpus", "", "run the plans of this folder first")
	flag.BoolVar(&f.rare, "rare", false, "fail if a rare state on the list was never reached")
	flag.StringVar(&f.mutant, "mutant", "",
		"break these protocol steps, comma-separated; see sim/cmd/mutants")
	flag.IntVar(&f.workers, "workers", runtime.NumCPU(), "seeds run at once")
	flag.BoolVar(&f.calm, "calm", false, "no faults")
	flag.BoolVar(&f.items, "items", false, "only K2V clients, and more of them")
	flag.BoolVar(&f.versions, "versions", false, "buckets keep versions")
	flag.BoolVar(&f.locks, "locks", false, "buckets keep versions, and some are locked")
	flag.BoolVar(&f.background, "background", false, "a webhook, and a bucket with lifecycle rules")
	flag.BoolVar(&f.mail, "mail", false, "only mail servers and their clients")
	flag.BoolVar(&f.resting, "resting", false, "no anti-entropy until all is healed")
	flag.BoolVar(&f.collect, "collect", false, "collect tombstones soon")
	flag.StringVar(&f.always, "always", "", "kinds of faults that every seed has, comma-separated")
	flag.Parse()
	return f
}

func (f *flags) options() campaign.Options {
	o := campaign.Options{Calm: f.calm, Items: f.items, Resting: f.resting, Collect: f.collect,
		Versions: f.versions, Locks: f.locks, Mail: f.mail, Background: f.background}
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
	f := parse()
	debug.SetGCPercent(400)
	var err error
	switch {
	case f.mutant != "" && !sched.Mutated:
		err = errors.New("this binary has no mutants; sim/cmd/mutants says how to build one that has")
	case f.plan != "":
		var p *campaign.Plan
		if p, err = load(f.plan); err == nil {
			p.Mutants = append(p.Mutants, f.options().Mutants...)
			err = replay(f, p)
		}
	case f.seed >= 0:
		err = replay(f, campaign.Draw(uint64(f.seed), f.options()))
	default:
		err = run(f)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var errFailed = errors.New("violations were found")

func load(file string) (*campaign.Plan, error) {
	text, err := os.ReadFile(file)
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

// replay runs one plan and prints a full report.
func replay(f flags, p *campaign.Plan) error {
	r := campaign.Run(p, watch(f.verbose))
	t := campaign.NewTotal()
	t.Add(r)
	if r.Failed() {
		r.Report(os.Stdout)
	}
	fmt.Print(r.Answers, r.VersionAnswers, t.Reached())
	fmt.Println(t)
	fmt.Printf("trace-hash %016x\n", r.Hash)
	if !r.Failed() {
		return nil
	}
	if err := f.examine(p, f.out); err != nil {
		return err
	}
	return errFailed
}

// examine shrinks a failing plan and writes its report, as the flags ask for.
func (f *flags) examine(p *campaign.Plan, dir string) error {
	if dir != "" {
		if err := folder(dir, p); err != nil {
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
			if err := folder(dir, small); err != nil {
				return err
			}
		}
	}
	if dir != "" {
		fmt.Println("see", dir)
	}
	return nil
}

// folder writes the full report of a failing plan.
func folder(dir string, p *campaign.Plan) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, f := range campaign.Files(p) {
		if err := os.WriteFile(filepath.Join(dir, f.Name), f.Text, 0o644); err != nil {
			return err
		}
	}
	return nil
}
