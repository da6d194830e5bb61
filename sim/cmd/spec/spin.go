package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// A search that reaches one of these limits is incomplete.
	memoryLimitMiB = 4096
	depthLimit     = 200_000

	// shorteningLimit bounds the search for a shorter counterexample.
	shorteningLimit = 15 * time.Second
)

// result is the outcome of a search.
type result struct {
	search    search
	states    int
	cpu       time.Duration // including compilation
	violation string        // empty if none was found
	trace     []string      // the lines that the model printed on its way to the violation
	err       error         // set if the search could not run, or ended early without a violation
}

func (r result) isExpected() bool {
	return r.err == nil && (r.violation != "") == r.search.kind.expectsViolation()
}

func checkTools() error {
	for _, tool := range []string{"spin", "gcc"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("%s is not installed; on Debian, run: apt-get install spin gcc libc6-dev", tool)
		}
	}
	return nil
}

// verify runs a search in a temporary directory. If shorten is set, it tries to minimize the counterexample.
func verify(ctx context.Context, s search, shorten bool) result {
	dir, err := os.MkdirTemp("", "spec-")
	if err != nil {
		return result{search: s, err: err}
	}
	defer os.RemoveAll(dir)

	v := &verifier{result: result{search: s}, dir: dir}
	if v.err = v.compile(ctx, shorten); v.err == nil {
		v.err = v.explore(ctx, shorten)
	}
	return v.result
}

// verifier builds and runs pan, the program that Spin generates for one search.
type verifier struct {
	result
	dir string
}

func (v *verifier) compile(ctx context.Context, shorten bool) error {
	for name, text := range v.search.model.files {
		if err := os.WriteFile(filepath.Join(v.dir, name), text, 0o644); err != nil {
			return err
		}
	}
	var spinArgs []string
	for _, define := range v.search.defines() {
		spinArgs = append(spinArgs, "-D"+define)
	}
	if _, err := v.runCommand(ctx, "spin", append(spinArgs, "-a", v.search.model.name+".pml")...); err != nil {
		return err
	}

	// A small search for a violation takes less time than the optimizer would.
	optimization := "-O1"
	if v.search.kind.expectsViolation() && !v.search.large && !shorten {
		optimization = "-O0"
	}

	// The models check assertions only, and their steps share all variables, which defeats partial order reduction.
	// States are stored whole, so a complete search has missed none through a hash collision. Not removing their
	// padding either saves a quarter of the time.
	gccArgs := []string{optimization, "-w", "-DSAFETY", "-DNOFAIR", "-DNOREDUCE", "-DNOCOMP", "-DNOBOUNDCHECK",
		fmt.Sprint("-DMEMLIM=", memoryLimitMiB), "-o", "pan", "pan.c"}
	if shorten {
		gccArgs = append(gccArgs, "-DREACH")
	}
	_, err := v.runCommand(ctx, "gcc", gccArgs...)
	return err
}

func (v *verifier) explore(ctx context.Context, shorten bool) error {
	// A model ends when its bounds are used up, so -E accepts any state as the last one.
	panArgs := []string{"-n", "-E", "-w22", fmt.Sprint("-m", depthLimit)}
	report, err := v.runCommand(ctx, "./pan", panArgs...)
	if err != nil {
		return err
	}
	if v.states, v.violation, err = parseReport(report); err != nil || v.violation == "" {
		return err
	}

	if shorten {
		// Each shorter counterexample replaces the trail file, which is therefore valid even after a timeout.
		limited, cancel := context.WithTimeout(ctx, shorteningLimit)
		_, _ = v.runCommand(limited, "./pan", append(panArgs, "-i")...)
		cancel()
	}
	replay, err := v.runCommand(ctx, "./pan", "-r", "-S")
	if err != nil {
		return err
	}
	v.trace = parseTrace(replay)
	if i := slices.IndexFunc(v.trace, describesViolation); i >= 0 {
		v.violation = strings.TrimSpace(v.trace[i])
	}
	return nil
}

// runCommand runs a program in the verifier's directory, accounts for its CPU time, and returns its output.
func (v *verifier) runCommand(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = v.dir
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil {
		v.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", name, err, out)
	}
	return string(out), nil
}

var (
	reportStates    = regexp.MustCompile(`(?m)^ *(\S+) states, stored`)
	reportAssertion = regexp.MustCompile(`(?m)^pan:\d+: (assertion violated.*) \(at depth`)
	reportError     = regexp.MustCompile(`(?m)^pan:\d+: .*`)
)

// parseReport returns the number of states and the failed assertion, if any, in the output of pan. The exit status
// of pan reveals neither a violation nor an incomplete search.
func parseReport(report string) (states int, violation string, err error) {
	match := reportStates.FindStringSubmatch(report)
	if match == nil {
		return 0, "", fmt.Errorf("the verifier did not finish:\n%s", report)
	}
	count, err := strconv.ParseFloat(match[1], 64) // large counts have an exponent
	if err != nil {
		return 0, "", err
	}
	states = int(count)

	if assertion := reportAssertion.FindStringSubmatch(report); assertion != nil {
		return states, assertion[1], nil
	}
	switch {
	case reportError.MatchString(report):
		err = errors.New("error in the model: " + reportError.FindString(report))
	case strings.Contains(report, "max search depth too small"):
		err = fmt.Errorf("incomplete: the search is deeper than %d steps", depthLimit)
	case strings.Contains(report, "MEMLIM"), strings.Contains(report, "out of memory"):
		err = fmt.Errorf("incomplete: out of memory, with a limit of %d MiB", memoryLimitMiB)
	case strings.Contains(report, "Search not completed"), !strings.Contains(report, "errors: 0\n"):
		err = fmt.Errorf("incomplete:\n%s", report)
	}
	return states, "", err
}

// parseTrace returns the lines that a model printed during a replay, without the dump of its variables that follows.
func parseTrace(replay string) (lines []string) {
	for line := range strings.Lines(replay) {
		if reportError.MatchString(line) || strings.HasPrefix(line, "spin: trail ends") {
			break
		}
		if line = strings.TrimRight(line, " \n"); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

// describesViolation reports whether a line of a trace is the one that a model prints before an assertion fails.
func describesViolation(line string) bool {
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(line)), "violation")
}
