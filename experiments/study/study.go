// Package study measures what a workload sees of replicated stores on a given network, under faults. A study is one
// TOML file that names the topology, the faults, the clients, the systems to compare and the values to sweep. It runs
// in the simulator or on real processes, and yields CSV files, figures and an HTML report.
//
// docs/tutorial/run-a-study.md is a tutorial, and docs/reference/studies.md describes the file and the results. The
// command experiments/cmd/study runs the built-in systems. To add a store of your own, call [Main] or [Run] with it.
//
// This package is part of granary's public API.
package study

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/parallel"
	"granary/sim/testbed"
)

// Options select what [Run] runs, and where its output goes. The zero value simulates the whole file, silently.
type Options struct {
	// Out is the directory of the results. The default for NAME.toml is NAME.results, next to it.
	Out string
	// Stores are further types of systems, by name. If Systems is empty, a store that the file does
	// not list runs in addition to the file's systems. The runs of these stores are never saved or reused, because a
	// function may have other settings in the next call.
	Stores map[string]testbed.OpenFunc
	// Systems, if not empty, replaces the file's list. Each is the name of a system in the file, or else a type, which
	// runs with its default settings.
	Systems []string
	// Seeds, if not 0, replaces the file's number of seeds.
	Seeds int
	// Real selects real processes on an emulated network instead of the simulator. That needs Linux and root,
	// and a call of [Init] unless Programs has a binary for the emulator and for every system.
	Real bool
	// Parallel is the number of runs at a time. The default is one per processor in the simulator, and 1 for real
	// processes, whose clusters would compete for the processors unless their network is slow.
	Parallel int
	// Programs has the paths of the binaries for real processes: "granary", "garage" or "minio", and optionally the
	// emulator "wan". If it has "before", which is another build of granary, each system of that type also runs with
	// this binary.
	Programs map[string]string
	// PDF also writes each standard figure as a PDF file, without its title.
	PDF bool
	// Progress, if not nil, receives a line for each run, and a table of the results.
	Progress io.Writer
}

// isInitialized is set once this program has called Init.
var isInitialized atomic.Bool

// Init lets real processes run the given stores and the built-in ones. [Run] starts the calling program again for each
// of their nodes, and for the emulator, and in those processes Init never returns. Call it at the beginning of main or
// TestMain, with the same stores as in [Options].
func Init(stores map[string]testbed.OpenFunc) {
	playRole(stores)
	isInitialized.Store(true)
}

// Main calls [Init], and runs the study that the command line names, with the flags of experiments/cmd/study. It exits
// with 3 after [ErrUnexpected], and with 1 after any other error. stores is as in [Options], and may be nil.
func Main(stores map[string]testbed.OpenFunc) {
	Init(stores)
	o := Options{Stores: stores, Progress: os.Stdout, Programs: map[string]string{}}
	flag.StringVar(&o.Out, "out", "", "`directory` of the results (default: NAME.results, next to the file)")
	flag.IntVar(&o.Seeds, "seeds", 0, "`number` of seeds, instead of the file's")
	flag.BoolVar(&o.Real, "real", false, "run real processes instead of the simulator; needs Linux and root")
	flag.IntVar(&o.Parallel, "parallel", 0, "`number` of runs at a time (default: one per processor, or 1 with -real)")
	flag.BoolVar(&o.PDF, "pdf", false, "also write the standard figures as PDF, without titles")
	showsVersion := flag.Bool("version", false, "print the version of granary, and exit")
	systems := flag.String("systems", "", "comma-separated `names` or types of systems, instead of the file's")
	programs := map[string]*string{granary: new(findGranary()), "wan": new(""), garage: new(""), minio: new("")}
	for name, path := range programs {
		cluster.ProgramFlag(flag.CommandLine, path, name, *path, "`path` of the "+name+" binary, for -real")
	}
	programs[earlierBuild] = new("")
	cluster.ProgramFlag(flag.CommandLine, programs[earlierBuild], earlierBuild, "",
		"`path` of another granary binary to compare with, for -real")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: study [FLAGS] FILE\ndocs/reference/studies.md describes the file.")
		flag.PrintDefaults()
	}
	flag.Parse()
	if *showsVersion {
		fmt.Println("study of granary", describeBuild())
		return
	}
	if flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	o.Systems = strings.FieldsFunc(*systems, func(c rune) bool { return c == ',' })
	for name, path := range programs {
		o.Programs[name] = *path
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	if _, err := Run(ctx, flag.Arg(0), o); err != nil {
		fmt.Fprintln(os.Stderr, err)
		if errors.Is(err, ErrUnexpected) {
			os.Exit(3)
		}
		os.Exit(1)
	}
}

// findGranary returns the default binary for real processes: that of a checkout, the one that was installed with this
// program, or the name to look up in PATH.
func findGranary() string {
	self, _ := os.Executable()
	for _, path := range []string{"bin/granary", filepath.Join(filepath.Dir(self), granary)} {
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			return path
		}
	}
	return granary
}

// Check returns the mistakes that [Run] would report for a study file, without running it. It needs neither root nor
// the binaries.
func Check(file string, o Options) error {
	_, err := load(file, o)
	return err
}

// Run runs every variant of a study file with every seed, writes the results to o.Out, and returns the content of
// summary.csv. Simulations run in parallel, and the same program writes the same CSV files for the same study.
//
// Each finished run is saved in o.Out at once. A later call reuses it, unless its settings, its input files or the
// programs have changed. The runs of o.Stores are always repeated.
//
// Errors: if the file has mistakes, nothing runs, and the error lists them with their lines. If runs fail or ctx ends,
// Run writes and returns the results of the finished runs, together with the error. If all have finished, a
// verdict that differs from the setting expect is [ErrUnexpected].
func Run(ctx context.Context, file string, o Options) (Table, error) {
	o.Out = cmp.Or(o.Out, strings.TrimSuffix(file, ".toml")+".results")
	o.Progress = cmp.Or(o.Progress, io.Discard)
	s, err := load(file, o)
	if err != nil {
		return nil, err
	}
	page := reportPage{Mode: "Simulated", Warnings: s.warnings}
	if o.Real {
		if page.Mode, err = s.prepareRealMode(ctx); err != nil {
			return nil, err
		}
		if o.Parallel > 1 {
			page.Mode += fmt.Sprintf(", up to %d clusters at a time", o.Parallel)
		}
	}
	jobs, err := s.planJobs()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Join(o.Out, "runs"), 0o777); err != nil {
		return nil, err
	}

	runErr := s.runJobs(ctx, jobs)
	finished, lateness := 0, time.Duration(0)
	for _, j := range jobs {
		if page.Seeds = max(page.Seeds, int(j.seed)); j.result != nil {
			finished, lateness = finished+1, max(lateness, j.result.Lateness)
			for _, v := range j.variants {
				v.runs = append(v.runs, j.result)
			}
		}
	}
	if finished == 0 {
		return nil, runErr
	}
	if finished < len(jobs) {
		page.Warnings = append(page.Warnings, fmt.Sprintf(
			"The results are incomplete: only %d of %d runs have finished.", finished, len(jobs)))
	}
	if lateness > latenessMax {
		page.Warnings = append(page.Warnings, fmt.Sprintf("The machine was too busy for an accurate emulation: in "+
			"one run, 1 %% of the packets were at least %v late. Delete %s, and measure again on an idle machine.",
			lateness, filepath.Join(o.Out, "runs")))
	}
	summary, err := s.writeResults(page)
	if err := errors.Join(runErr, err); err != nil {
		return summary, err
	}
	return summary, s.checkExpectations()
}

// latenessMax is the 99th percentile of the emulator's timing errors above which the report has a warning.
const latenessMax = 2 * time.Millisecond

// job is a run to perform.
type job struct {
	// variants share the run. There are several if a variable affects only other systems.
	variants []*variant
	seed     uint64
	path     string // of the saved result
	result   *run   // nil unless the run has finished
}

// planJobs returns the runs of the study, ordered by seed, so that an interrupted study covers all variants.
func (s *study) planJobs() (jobs []*job, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	programs, digests := map[string]string{"": self}, map[string][32]byte{}
	if s.Real {
		programs["wan"] = cmp.Or(s.Programs["wan"], self)
		for _, v := range s.variants {
			programs[v.System.Program] = cmp.Or(s.Programs[v.System.Program], self)
		}
	}
	for name, path := range programs {
		data, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		digests[name] = sha256.Sum256(data)
	}

	sharing := 1
	if s.Real {
		sharing = max(s.Parallel, 1)
	}
	byPath := map[string]*job{}
	for _, v := range s.variants {
		id := v.identify(sharing, digests[""], digests["wan"], digests[v.System.Program])
		for seed := 1; seed <= v.Seeds; seed++ {
			path := filepath.Join(s.Out, "runs", fmt.Sprintf("%s-%d.gob", id, seed))
			if byPath[path] == nil {
				byPath[path] = &job{seed: uint64(seed), path: path}
				jobs = append(jobs, byPath[path])
			}
			byPath[path].variants = append(byPath[path].variants, v)
		}
	}
	slices.SortStableFunc(jobs, func(a, b *job) int { return cmp.Compare(a.seed, b.seed) })
	return jobs, nil
}

// identify returns a digest of everything that determines the runs of a variant: its exported fields, the number of
// real clusters that share the machine, and the digests of the programs.
func (v *variant) identify(sharing int, programs ...[32]byte) string {
	return fmt.Sprintf("%.12x", sha256.Sum256(fmt.Append(nil, v.digest, sharing, programs)))
}

// runJobs performs the jobs in order until ctx ends. A failed run does not stop the others.
func (s *study) runJobs(ctx context.Context, jobs []*job) error {
	workers := runtime.GOMAXPROCS(0)
	if s.Real {
		workers = 1
	}
	if s.Parallel > 0 {
		workers = s.Parallel
	}
	var mu sync.Mutex
	var started atomic.Int64
	ended, errs := 0, make([]error, len(jobs))
	parallel.All(workers, func(int) error {
		for i := started.Add(1) - 1; i < int64(len(jobs)); i = started.Add(1) - 1 {
			name := fmt.Sprint(s.nameVariant(jobs[i].variants[0]), ", seed ", jobs[i].seed)
			status, err := s.runJob(ctx, jobs[i])
			if err != nil && ctx.Err() != nil {
				continue // later jobs may have been saved
			}
			if err != nil {
				status, errs[i] = "FAILED", fmt.Errorf("%s: %w", name, err)
			}
			mu.Lock()
			ended++
			fmt.Fprintf(s.Progress, "[%d/%d] %s: %s\n", ended, len(jobs), name, status)
			mu.Unlock()
		}
		return nil
	})
	if ended < len(jobs) {
		errs = append(errs, fmt.Errorf("the study was interrupted; repeat the command to continue: %w", ctx.Err()))
	}
	return errors.Join(errs...)
}

// runJob loads the saved result of a job, or else performs the run and saves it. A file that was cut short does not
// decode, so its run is repeated.
func (s *study) runJob(ctx context.Context, j *job) (status string, err error) {
	r, isReusable := &run{seed: j.seed}, s.Stores[j.variants[0].System.Type] == nil
	data, err := os.ReadFile(j.path)
	if isReusable && err == nil && gob.NewDecoder(bytes.NewReader(data)).Decode(r) == nil {
		j.result = r
		return "saved earlier", nil
	}
	if err := ctx.Err(); err != nil {
		return "", err
	}

	start, perform := time.Now(), simulate
	if s.Real {
		perform = s.runProcesses
	}
	if r, err = perform(ctx, j.variants[0], j.seed); err != nil {
		return "", err
	}
	r.seed, j.result = j.seed, r
	if isReusable {
		var encoded bytes.Buffer
		err = errors.Join(gob.NewEncoder(&encoded).Encode(r), os.WriteFile(j.path, encoded.Bytes(), 0o666))
	}
	return fmt.Sprintf("%.1f s", time.Since(start).Seconds()), err
}
