//go:build linux

// Package release implements "bench release", which runs all checks of a release, one at a time, and records the
// commit, the result and the duration of each in a table. The checks take many hours, so a run skips those that the
// table shows as passed.
//
// A check has passed only if all of it ran. A command that leaves something out, for example because a program is
// missing, must print a line that consists of "not checked: " and the reason. In the output of "go test -v", a
// skipped test has the same effect.
package release

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/internal/harness"
)

const notCheckedPrefix = notChecked + ": "

// resultPaths are the tracked files that the checks themselves rewrite, as git pathspecs.
var resultPaths = []string{"bench/results", "docs/reference/client-results.md"}

// narrowingVariables would make a check do less than its command says. make passes the variables of its own command
// line on, both by name and in MAKEFLAGS.
var narrowingVariables = strings.Fields(`MAKEFLAGS MFLAGS MAKELEVEL MAKEOVERRIDES ONLY FLAGS QUICK N KILLS FIRST
	SEEDS MAIL_SEEDS TOPIC_SEEDS TOPICS FIXED COVER SCRIPT`)

// Main runs the release subcommand, in the root of a checkout.
func Main(ctx context.Context, h *harness.Harness) error {
	r := runner{out: os.Stdout}
	h.Flags.StringVar(&r.table.path, "table", "", "the `file` of the results, such as bench/results/releases/0.5.0.md")
	h.Flags.StringVar(&r.logDir, "logs", "bin/release-checks", "`directory` for the output of each check")
	only := h.Flags.String("only", "", "the checks or groups to run, separated by commas; empty: all")
	again := h.Flags.String("again", "", "the checks or groups whose results are discarded first")
	verify := h.Flags.Bool("verify", false, "run nothing, but fail if a check is pending or has failed")
	if err := h.ParseFlags(); err != nil {
		return err
	}
	if r.table.path == "" || h.Flags.NArg() > 0 {
		return errors.New("expected -table FILE, and no other arguments than flags")
	}
	r.table.checks = allChecks(r.table.version())
	if *verify {
		return r.table.verify()
	}
	return r.run(ctx, *only, *again)
}

// runner runs checks in the working directory.
type runner struct {
	table  table
	logDir string
	out    io.Writer
}

// run discards the results that again selects, and then runs the checks that only selects, unless they have passed.
// It continues after a failure, and returns an error unless all selected checks have passed in the end.
func (r runner) run(ctx context.Context, only, again string) error {
	selected, onlyErr := selectChecks(r.table.checks, only)
	discarded, againErr := selectChecks(r.table.checks, again)
	if err := errors.Join(onlyErr, againErr); err != nil {
		return err
	}
	if len(selected) == 0 {
		selected = r.table.checks
	}
	if err := errors.Join(os.MkdirAll(r.logDir, 0o755), r.table.set(result{}, discarded...)); err != nil {
		return err
	}

	var unfinished []string
	for _, c := range selected {
		results, err := r.table.read()
		if err != nil {
			return err
		}
		if results[c.name].outcome == passed {
			continue
		}

		fmt.Fprintf(r.out, "%-34s", c.name)
		res, err := r.runCheck(ctx, c)
		fmt.Fprintln(r.out, strings.TrimSpace(fmt.Sprintf("%-11s %8s  %s", res.outcome, res.duration, res.reason)))
		if err != nil {
			return fmt.Errorf("%s has no result: %w", c.name, err)
		}
		if err := r.table.set(res, c); err != nil {
			return err
		}
		if res.outcome != passed {
			unfinished = append(unfinished, c.name)
		}
	}
	if len(unfinished) > 0 {
		return fmt.Errorf("not passed: %s; the logs are in %s", strings.Join(unfinished, ", "), r.logDir)
	}
	fmt.Fprintf(r.out, "The selected checks have passed; see %s\n", r.table.path)
	return nil
}

// runCheck returns the result of a check. An error means that there is none: the check was interrupted, or it is not
// certain which sources it has tested.
func (r runner) runCheck(ctx context.Context, c check) (result, error) {
	commit, err := runGit(ctx, "rev-parse", "--short=12", "HEAD")
	if err != nil {
		return result{}, err
	}
	if err := verifySources(ctx, commit); err != nil {
		return result{}, err
	}
	if missing := c.missingRequirements(); len(missing) > 0 {
		return result{commit: commit, outcome: notChecked, reason: "needs " + strings.Join(missing, ", ")}, nil
	}

	log, err := os.Create(filepath.Join(r.logDir, strings.ReplaceAll(c.name, "/", "-")+".log"))
	if err != nil {
		return result{}, err
	}
	defer log.Close()
	began := time.Now()
	commandErr := runCommand(ctx, c.command, log)
	res := result{commit: commit, outcome: passed, duration: time.Since(began).Round(time.Second).String()}
	if ctx.Err() != nil {
		return result{}, context.Cause(ctx)
	}
	output, err := os.ReadFile(log.Name())
	if err := errors.Join(err, verifySources(ctx, commit)); err != nil {
		return result{}, err
	}

	if omissions := findOmissions(string(output)); commandErr != nil {
		res.outcome, res.reason = failed, commandErr.Error()
	} else if len(omissions) > 0 {
		res.outcome, res.reason = notChecked, strings.Join(omissions, "; ")
	}
	return res, nil
}

// runCommand runs a command in a process group of its own. When ctx ends, each of its processes thus gets exactly one
// signal, and can clean up its nodes, mounts and namespaces.
func runCommand(ctx context.Context, command string, log *os.File) error {
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = slices.DeleteFunc(os.Environ(), func(setting string) bool {
		name, _, _ := strings.Cut(setting, "=")
		return slices.Contains(narrowingVariables, name)
	})
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	return cmd.Run()
}

var skippedTest = regexp.MustCompile(`^ *--- SKIP: (\S+)`)

// findOmissions returns the distinct reasons that a command's output gives for leaving something out.
func findOmissions(output string) (reasons []string) {
	for line := range strings.Lines(output) {
		reason, found := strings.CutPrefix(line, notCheckedPrefix)
		if match := skippedTest.FindStringSubmatch(line); match != nil {
			reason, found = "skipped "+match[1], true
		}
		if reason = strings.TrimSpace(reason); found && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	return reasons
}

// verifySources returns an error if the working tree differs from a commit in anything but resultPaths.
func verifySources(ctx context.Context, commit string) error {
	sources := []string{"--", "."}
	for _, path := range resultPaths {
		sources = append(sources, ":!"+path)
	}
	modified, diffErr := runGit(ctx, append([]string{"diff", "--name-only", commit}, sources...)...)
	added, listErr := runGit(ctx, append([]string{"ls-files", "--others", "--exclude-standard"}, sources...)...)
	if err := errors.Join(diffErr, listErr); err != nil {
		return err
	}
	if files := strings.Fields(modified + " " + added); len(files) > 0 {
		return fmt.Errorf("these files differ from commit %s: %s; commit your changes, and make none during a check",
			commit, strings.Join(files, ", "))
	}
	return nil
}

func runGit(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w", args[0], err)
	}
	return strings.TrimSpace(string(out)), nil
}
