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

// source says who can send the bytes that a target parses.
type source string

const (
	strangers source = "strangers" // parsed before a signature is checked
	others    source = "others"    // of users with a key, of operators, and of files
)

// target is one fuzz function.
type target struct {
	folder, name string
	source       source
	spent        time.Duration // CPU time
	failed       bool          // in this run
}

func (t *target) String() string { return t.folder + " " + t.name }

// pattern matches the target alone.
func (t *target) pattern() string { return "^" + t.name + "$" }

// goal returns how much CPU time the target should have at least.
func (t *target) goal() time.Duration {
	if t.source == strangers {
		return 30 * time.Minute
	}
	return 5 * time.Minute
}

// named reports whether the target has one of the names, which are separated by commas, or a part of it.
func (t *target) named(only string) bool {
	return slices.ContainsFunc(strings.Split(only, ","), func(name string) bool {
		return strings.Contains(t.String(), strings.TrimSpace(name))
	})
}

// next returns the target with the least share of its goal, nil if all have reached theirs or failed.
func next(targets []*target, times int) *target {
	share := func(t *target) float64 { return float64(t.spent) / float64(t.goal()) }
	left := slices.DeleteFunc(slices.Clone(targets), func(t *target) bool {
		return t.failed || share(t) >= float64(times)
	})
	if len(left) == 0 {
		return nil
	}
	return slices.MinFunc(left, func(a, b *target) int { return cmp.Compare(share(a), share(b)) })
}

// find returns the fuzz targets below a folder, in the order of their names.
//
// Errors: a target that does not say who sends what it parses.
func find(root string) (targets []*target, err error) {
	err = filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		folder, err := filepath.Rel(root, filepath.Dir(path))
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Recv != nil || !strings.HasPrefix(f.Name.Name, "Fuzz") {
				continue
			}
			t := &target{folder: filepath.ToSlash(folder), name: f.Name.Name, source: declared(f)}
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

// declared returns what the directive of a function says, "" if it has none.
func declared(f *ast.FuncDecl) source {
	if f.Doc != nil {
		for _, line := range f.Doc.List {
			if text, ok := strings.CutPrefix(line.Text, "//fuzz:"); ok {
				return source(text)
			}
		}
	}
	return ""
}

// command is a command in a folder that ends cleanly when ctx does.
func command(ctx context.Context, folder, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = folder
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = time.Minute
	return cmd
}
