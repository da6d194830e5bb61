//go:build linux

package release

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// The outcomes of a check.
const (
	pending    = "pending"
	passed     = "passed"
	failed     = "failed"
	notChecked = "not checked" // all or part of the check cannot run on this machine
)

// result holds the cells of a check's row. The zero value stands for a pending check.
type result struct {
	commit, outcome, duration, reason string
}

const tableHeader = "# Checks of release %s\n\n" +
	"`make release-checks` writes this table, and resumes from it; see\n" +
	"[the release procedure](../../../docs/internals/releasing.md#run-the-checks). " +
	"Durations are elapsed time, and include the builds.\n\n" +
	"| Check | Command | Commit | Result | Duration | Reason |\n|---|---|---|---|---|---|\n"

// table is the Markdown file with the results of a release. It is the only state of a run.
type table struct {
	path   string // the file is named after the version
	checks []check
}

func (t table) version() string { return strings.TrimSuffix(filepath.Base(t.path), ".md") }

// read returns the results by the name of their check. It omits those of a command that has changed since.
func (t table) read() (map[string]result, error) {
	text, err := os.ReadFile(t.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	results := map[string]result{}
	for _, c := range t.checks {
		_, rest, found := strings.Cut(string(text), "\n"+rowPrefix(c))
		if !found {
			continue
		}
		row, _, _ := strings.Cut(rest, "\n")
		cells := strings.Split(strings.TrimSuffix(row, " |"), " | ")
		if len(cells) != 4 {
			return nil, fmt.Errorf("%s: the row of %s is malformed; delete it to repeat the check", t.path, c.name)
		}
		results[c.name] = result{commit: cells[0], outcome: cells[1], duration: cells[2], reason: cells[3]}
	}
	return results, nil
}

// verify returns an error if a check is pending or has failed. A check without a row for its command is pending.
func (t table) verify() error {
	results, err := t.read()
	if err != nil {
		return err
	}
	var unfinished []string
	for _, c := range t.checks {
		if outcome := results[c.name].outcome; outcome != passed && outcome != notChecked {
			unfinished = append(unfinished, c.name)
		}
	}
	if len(unfinished) > 0 {
		return fmt.Errorf("pending or failed: %s; run make release-checks first", strings.Join(unfinished, ", "))
	}
	return nil
}

func rowPrefix(c check) string {
	return fmt.Sprintf("| %s | `%s` | ", c.name, c.command)
}

// set gives some checks a result, and keeps the other rows. Runs in several checkouts may share one table.
func (t table) set(r result, checks ...check) error {
	if err := os.MkdirAll(filepath.Dir(t.path), 0o755); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(t.path))
	if err != nil {
		return err
	}
	defer dir.Close() // releases the lock
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}

	results, err := t.read()
	if err != nil {
		return err
	}
	for _, c := range checks {
		results[c.name] = r
	}

	text := fmt.Appendf(nil, tableHeader, t.version())
	for _, c := range t.checks {
		r := results[c.name]
		text = fmt.Appendf(text, "%s%s | %s | %s | %s |\n", rowPrefix(c), r.commit, cmp.Or(r.outcome, pending),
			r.duration, strings.ReplaceAll(r.reason, "|", "/"))
	}

	// Some checks fill the disk, which must not cost the results of the others.
	if err := os.WriteFile(t.path+".tmp", text, 0o644); err != nil {
		return err
	}
	return os.Rename(t.path+".tmp", t.path)
}
