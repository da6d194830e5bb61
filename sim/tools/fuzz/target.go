package main

import (
	"cmp"
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// inputSource identifies who controls the input of a fuzz target.
type inputSource string

const (
	strangers inputSource = "strangers" // unauthenticated input, parsed before any signature check
	others    inputSource = "others"    // input from authenticated users, operators and files
)

// target is one fuzz function.
type target struct {
	dir, name string
	source    inputSource
	spent     time.Duration // CPU time
	failed    bool          // the target failed in this invocation
}

func (t *target) String() string { return t.dir + " " + t.name }

// runPattern returns a regular expression that matches only this target.
func (t *target) runPattern() string { return "^" + t.name + "$" }

// timeGoal returns the minimum CPU time for which the target should be fuzzed.
func (t *target) timeGoal() time.Duration {
	if t.source == strangers {
		return 30 * time.Minute
	}
	return 5 * time.Minute
}

// matchesFilter reports whether the target's directory and name contain any of the comma-separated substrings
// in only.
func (t *target) matchesFilter(only string) bool {
	return slices.ContainsFunc(strings.Split(only, ","), func(name string) bool {
		return strings.Contains(t.String(), strings.TrimSpace(name))
	})
}

// leastFuzzedTarget returns the target that has reached the smallest fraction of its goal, or nil if all have
// finished or failed.
func leastFuzzedTarget(targets []*target, times int) *target {
	share := func(t *target) float64 { return float64(t.spent) / float64(t.timeGoal()) }
	left := slices.DeleteFunc(slices.Clone(targets), func(t *target) bool {
		return t.failed || share(t) >= float64(times)
	})
	if len(left) == 0 {
		return nil
	}
	return slices.MinFunc(left, func(a, b *target) int { return cmp.Compare(share(a), share(b)) })
}

// findTargets returns the fuzz targets under root, sorted by name.
//
// Errors: a target without a valid //fuzz: directive.
func findTargets(root string) (targets []*target, err error) {
	err = filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		dir, err := filepath.Rel(root, filepath.Dir(path))
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Recv != nil || !strings.HasPrefix(f.Name.Name, "Fuzz") {
				continue
			}
			t := &target{dir: filepath.ToSlash(dir), name: f.Name.Name, source: declaredSource(f)}
			if t.source != strangers && t.source != others {
				return fmt.Errorf("%s: write //fuzz:strangers or //fuzz:others above it, see sim/tools/fuzz", t)
			}
			targets = append(targets, t)
		}
		return nil
	})
	slices.SortFunc(targets, func(a, b *target) int { return cmp.Compare(a.String(), b.String()) })
	return targets, err
}

// declaredSource returns the argument of a function's //fuzz: directive, or "" if it has none.
func declaredSource(f *ast.FuncDecl) inputSource {
	if f.Doc != nil {
		for _, line := range f.Doc.List {
			if text, ok := strings.CutPrefix(line.Text, "//fuzz:"); ok {
				return inputSource(text)
			}
		}
	}
	return ""
}

// newCommand returns a command that runs in dir and is interrupted gracefully when ctx is done.
func newCommand(ctx context.Context, dir, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = time.Minute
	return cmd
}
