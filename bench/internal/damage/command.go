//go:build linux

package damage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/bench/internal/harness"
	"granary/bench/parallel"
)

// options holds the flags of the command.
type options struct {
	binary, only, set, failures string
	sample, failed, list, logs  bool
	seed                        uint64
	workers                     int
}

// Main runs the matrix, or the cells that the flags select, and prints a line for each.
func Main(ctx context.Context, h *harness.Harness) error {
	if text := os.Getenv(jobVar); text != "" {
		return runJob(ctx, text)
	}
	var o options
	h.ProgramFlag(&o.binary, "granary", "", "`path` of a binary that an earlier run has built (default: build it)")
	h.Flags.StringVar(&o.only, "only", "", "run the cells whose names match this `regexp`")
	h.Flags.StringVar(&o.set, "set", "", "run only with these `settings`, such as stop=killed,disks=two")
	h.Flags.StringVar(&o.failures, "failures", "bin/damage", "`directory` for the transcripts of failed cells")
	h.Flags.BoolVar(&o.sample, "sample", false, "run the fixed sample")
	h.Flags.BoolVar(&o.failed, "failed", false, "run the cells that have a transcript in the directory of -failures")
	h.Flags.BoolVar(&o.list, "list", false, "print the cells without running them")
	h.Flags.BoolVar(&o.logs, "logs", false, "print the transcript of every cell")
	h.Flags.Uint64Var(&o.seed, "seed", 1, "selects the settings of the cells")
	h.Flags.IntVar(&o.workers, "parallel", 8*runtime.NumCPU(), "`number` of cells to run at once")
	h.ResultsFlag()
	if err := h.Setup(ctx); err != nil {
		return err
	}

	r := &runner{options: o, dir: h.Dir, builds: map[template]func() error{}}
	err := r.runMatrix(ctx, h)
	if errors.Is(err, errNoSandbox) && os.Getuid() != 0 {
		fmt.Printf("not checked: all cells need root or unprivileged user namespaces: %v\n", errNoSandbox)
		return nil
	}
	return err
}

// runner runs cells concurrently, and builds each template when it is first needed.
type runner struct {
	options
	dir string

	mu     sync.Mutex // guards builds and the standard output
	builds map[template]func() error
}

func (r *runner) runMatrix(ctx context.Context, h *harness.Harness) (err error) {
	only, err := regexp.Compile(r.only)
	if err = errors.Join(err, os.Mkdir(r.sandboxRoot(), 0o700), os.MkdirAll(r.failures, 0o755)); err != nil {
		return err
	}
	if r.binary == "" {
		if r.binary, err = filepath.Abs("bin/granary-damage"); err != nil {
			return err
		}
		if err := buildGranary(ctx, r.binary, r.dir); err != nil {
			return err
		}
	}

	began := time.Now()
	m, err := r.discoverMatrix(ctx)
	if err != nil {
		return err
	}
	s := summary{matrix: m, seed: r.seed}
	s.pairs, s.possiblePairs = drawSettings(m.cells, r.seed)
	cells := r.selectCells(m.cells, only)
	isComplete := len(cells) == len(m.cells) && r.set == ""
	if isComplete {
		for _, o := range m.omitted {
			fmt.Printf("none  %s:%s: %s\n", o.target, o.damage, o.reason)
		}
	}
	if len(cells) == 0 {
		return errors.New("the flags select no cell")
	}
	if r.list {
		for _, c := range cells {
			fmt.Println(c.name(), c.Settings)
		}
		return nil
	}

	if s.results, err = r.runCells(ctx, cells, m.targets); err != nil {
		return err
	}
	s.took = time.Since(began)
	fmt.Printf("\n%s\n", s.headline())
	if isComplete {
		err = h.WriteReport("damage.md", s.markdown(h.MachineInfo))
	}
	if n := s.countFailed(); n > 0 {
		return fmt.Errorf("%d cells failed: their transcripts are in %s, and -failed repeats them", n, r.failures)
	}
	return err
}

func (r *runner) sandboxRoot() string { return filepath.Join(r.dir, "m") }

// discoverMatrix builds the templates of a single node, and derives the matrix from their files.
func (r *runner) discoverMatrix(ctx context.Context) (matrix, error) {
	templateFor := func(s settings) template { return newTemplate(r.dir, 1, s) }
	var templates []template
	for _, s := range allSettings() {
		if t := templateFor(s); !slices.Contains(templates, t) {
			templates = append(templates, t)
		}
	}
	err := parallel.All(len(templates), func(i int) error { return r.buildOnce(ctx, templates[i], nil) })
	if err != nil {
		return matrix{}, err
	}
	return planMatrix(templateFor)
}

// buildOnce builds a template. Unless knownTargets is nil, it fails if the template has a kind of file that
// the matrix would never damage.
func (r *runner) buildOnce(ctx context.Context, t template, knownTargets []string) error {
	r.mu.Lock()
	if r.builds[t] == nil {
		r.builds[t] = sync.OnceValue(func() error {
			var log bytes.Buffer
			j := job{Binary: r.binary, Root: r.sandboxRoot(), Template: t}
			if _, err := runSandboxed(ctx, j, &log); err != nil {
				return fmt.Errorf("build %s: %w\n%s", filepath.Base(t.Dir), err, &log)
			}
			found, err := findTargets(t.machineDir("killed", 0))
			for target := range found {
				if knownTargets != nil && !slices.Contains(knownTargets, target) {
					err = errors.Join(err, fmt.Errorf("%s exists only in a cluster, so no cell damages it", target))
				}
			}
			return err
		})
	}
	build := r.builds[t]
	r.mu.Unlock()
	return build()
}

func (r *runner) transcriptPath(c *cell) string {
	return filepath.Join(r.failures, strings.ReplaceAll(c.name(), "/", "_")+".log")
}

// selectCells applies the flags. With -set, a cell gets the settings that are closest to the drawn ones.
func (r *runner) selectCells(all []*cell, only *regexp.Regexp) (cells []*cell) {
	for _, c := range all {
		if !only.MatchString(c.name()) || (r.sample && !c.isInSample()) || (r.failed && !exists(r.transcriptPath(c))) {
			continue
		}
		allowed := slices.DeleteFunc(slices.Clone(c.candidates), func(s settings) bool { return !s.matches(r.set) })
		if len(allowed) > 0 {
			c.Settings = slices.MinFunc(allowed, func(a, b settings) int {
				return a.distance(c.Settings) - b.distance(c.Settings)
			})
			cells = append(cells, c)
		}
	}
	return cells
}

// result is the outcome of a cell.
type result struct {
	*cell
	outcome
}

func (r *runner) runCells(ctx context.Context, cells []*cell, targets []string) ([]result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Clusters take long to prepare, so that starts now, and the single nodes are tested meanwhile.
	var running sync.WaitGroup
	rank := func(c *cell) int {
		if c.isInSample() { // these show most failures early
			return c.Scope.nodeCount()
		}
		return 4
	}
	slices.SortStableFunc(cells, func(a, b *cell) int { return rank(a) - rank(b) })
	for _, c := range cells {
		t := newTemplate(r.dir, c.Scope.nodeCount(), c.Settings)
		running.Go(func() { _ = r.buildOnce(ctx, t, targets) }) // runCell gets the same error
	}

	results, slots := make([]result, len(cells)), make(chan struct{}, max(1, r.workers))
	for i, c := range cells {
		if slots <- struct{}{}; ctx.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-slots }()
			var err error
			if results[i], err = r.runCell(ctx, c, targets); err != nil {
				cancel(err)
			}
		})
	}
	running.Wait()
	return results, context.Cause(ctx)
}

// runCell tests a cell and prints its result. It keeps the transcript only of a cell that failed.
func (r *runner) runCell(ctx context.Context, c *cell, targets []string) (result, error) {
	t := newTemplate(r.dir, c.Scope.nodeCount(), c.Settings)
	if err := r.buildOnce(ctx, t, targets); err != nil {
		return result{}, err
	}
	var log bytes.Buffer
	began := time.Now()
	o, err := runSandboxed(ctx, job{Binary: r.binary, Root: r.sandboxRoot(), Template: t, Cell: c}, &log)
	if ctx.Err() != nil {
		return result{}, context.Cause(ctx)
	}
	if err != nil {
		o.Violations = append(o.Violations, "error: "+err.Error())
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	verdict := "ok  "
	if len(o.Violations) > 0 {
		verdict = "FAIL"
	}
	fmt.Printf("%s  %s  %s  %.0fs, %d objects, remedies: %s\n", verdict, c.name(), c.Settings,
		time.Since(began).Seconds(), o.Served, describeRemedies(o.Remedies))
	for _, v := range o.Violations {
		words := strings.Fields(strings.ReplaceAll(v, r.sandboxRoot()+"/", ""))
		fmt.Printf("        %.400s\n", strings.Join(words, " "))
	}
	transcript := bytes.ReplaceAll(log.Bytes(), []byte(r.sandboxRoot()+"/"), nil)
	if r.logs {
		fmt.Printf("%s\n", transcript)
	}
	if len(o.Violations) > 0 {
		return result{c, o}, os.WriteFile(r.transcriptPath(c), transcript, 0o644)
	}
	return result{c, o}, os.RemoveAll(r.transcriptPath(c))
}
