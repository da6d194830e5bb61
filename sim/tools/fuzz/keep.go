package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// seedsMax bounds the seeds of one target in the tree, in bytes.
const seedsMax = 16 << 10

// input is a file with an input that Go found.
type input struct {
	name string
	data []byte
}

// seeds chooses the inputs that become seeds of a target.
type seeds struct {
	target  *target
	binary  string          // the package's tests, which measure coverage
	scratch string          // a copy of the package's folder, with all inputs
	folder  string          // of the seeds, in the package's folder
	reached map[string]bool // blocks of the package's code that the seeds reach
	size    int             // of all seeds, in bytes
}

// keep adds those inputs in a folder to the seeds of a target that reach more code of its package, smallest
// first.
func (c *campaign) keep(ctx context.Context, t *target, found string) error {
	s := &seeds{target: t, binary: filepath.Join(c.bin, "cover.test"),
		scratch: filepath.Join(c.bin, "scratch"), folder: filepath.Join("testdata", "fuzz", t.name)}
	inputs, err := readInputs(found)
	if err != nil || len(inputs) == 0 {
		return err
	}
	old, err := readInputs(filepath.Join(t.folder, s.folder))
	if err != nil {
		return err
	}
	for _, in := range old {
		s.size += len(in.data)
	}
	build := command(ctx, ".", "go", "test", "-c", "-cover", "-o", s.binary, "./"+t.folder)
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	defer os.RemoveAll(s.scratch)
	if err := os.CopyFS(s.scratch, os.DirFS(t.folder)); err != nil {
		return err
	}
	if s.reached, err = s.run(ctx, t.pattern()); err != nil {
		return err
	}
	if err := writeInputs(filepath.Join(s.scratch, s.folder), inputs); err != nil {
		return err
	}
	return s.choose(ctx, inputs)
}

// choose adds the inputs that reach more than the seeds do. Those that do not, all together, cost one run.
func (s *seeds) choose(ctx context.Context, inputs []input) error {
	names := make([]string, len(inputs))
	for i, in := range inputs {
		names[i] = in.name
	}
	more, err := s.run(ctx, s.target.pattern()+"/^("+strings.Join(names, "|")+")$")
	if err != nil || len(more) == 0 {
		return err
	}
	if half := len(inputs) / 2; half > 0 {
		return errors.Join(s.choose(ctx, inputs[:half]), s.choose(ctx, inputs[half:]))
	}
	if s.size += len(inputs[0].data); s.size > seedsMax {
		return nil
	}
	for block := range more {
		s.reached[block] = true
	}
	return writeInputs(filepath.Join(s.target.folder, s.folder), inputs)
}

// run runs tests, and returns the blocks of code that they reach and the seeds do not.
func (s *seeds) run(ctx context.Context, pattern string) (map[string]bool, error) {
	profile := s.binary + ".profile"
	cmd := command(ctx, s.scratch, s.binary, "-test.run", pattern, "-test.coverprofile", profile)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, out)
	}
	text, err := os.ReadFile(profile)
	more := map[string]bool{}
	for line := range strings.Lines(string(text)) { // file:from,to statements count
		fields := strings.Fields(line)
		if len(fields) == 3 && fields[2] != "0" && !s.reached[fields[0]] {
			more[fields[0]] = true
		}
	}
	return more, err
}

// readInputs returns the inputs in a folder, smallest first. A folder that is missing has none.
func readInputs(folder string) (inputs []input, err error) {
	files, err := os.ReadDir(folder)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, f := range files {
		data, failed := os.ReadFile(filepath.Join(folder, f.Name()))
		err = errors.Join(err, failed)
		inputs = append(inputs, input{f.Name(), data})
	}
	slices.SortStableFunc(inputs, func(a, b input) int { return cmp.Compare(len(a.data), len(b.data)) })
	return inputs, err
}

func writeInputs(folder string, inputs []input) error {
	err := os.MkdirAll(folder, 0o755)
	for _, in := range inputs {
		err = errors.Join(err, os.WriteFile(filepath.Join(folder, in.name), in.data, 0o644))
	}
	return err
}
