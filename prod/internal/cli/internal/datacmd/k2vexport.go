package datacmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"

	k2v "granary/core/api/k2v/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/durable"
	"granary/prod/textfile"
)

type k2vExportCmd struct {
	Bucket string `arg:"" help:"Bucket name."`
	File   string `arg:"" help:"File to create or overwrite, or - for standard output."`
}

// Run exports all K2V items of a bucket. A failed export leaves an existing file unchanged.
func (c k2vExportCmd) Run(a *app.App) error {
	k, err := newK2VClient(a, c.Bucket, 0)
	if err != nil {
		return err
	}

	export := func(w io.Writer) (int, error) {
		buffered := bufio.NewWriter(w)
		n, err := k.Export(a.Ctx, buffered)
		return n, errors.Join(err, buffered.Flush())
	}

	if c.File == "-" {
		_, err := export(a.Out)
		return err
	}
	if info, err := os.Lstat(c.File); err == nil && !info.Mode().IsRegular() {
		return app.UsageError(fmt.Errorf("%s is not a regular file: use - for standard output", c.File))
	}

	var n int
	err = durable.WriteStream(c.File, func(w io.Writer) (err error) {
		n, err = export(w)
		return err
	})
	if err != nil {
		return err
	}

	return a.PrintResult(map[string]int{"items": n}, func() {
		a.Printf("Exported %s to %s.\n", display.Count(n, "item"), c.File)
		a.Printf("Left out: objects, deleted items, causality tokens, and any partition key that is only a few " +
			"seconds old.\n")
	})
}

type k2vImportCmd struct {
	Bucket string `arg:"" help:"Existing bucket."`
	File   string `arg:"" help:"Output of k2v export, or - for standard input."`

	Replace bool `help:"Also overwrite the items that have other values."`
}

// Run imports K2V items. A regular file is validated before the first item is written.
func (c k2vImportCmd) Run(a *app.App) error {
	k, err := newK2VClient(a, c.Bucket, 0)
	if err != nil {
		return err
	}

	in := a.In
	if c.File != "-" {
		file, err := os.Open(c.File)
		if err != nil {
			return err
		}
		defer file.Close()
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			whole := textfile.NewReader(io.NewSectionReader(file, 0, info.Size()))
			if err := k2v.ReadExport(whole, func(k2v.Entry) error { return nil }); err != nil {
				return fmt.Errorf("nothing was imported from %s: %w", c.File, err)
			}
		}
		in = file
	}

	kept := 0
	keep := func(e k2v.Entry) {
		kept++
		fmt.Fprintf(a.Err, "kept %q %q, which has other values\n", e.PK, e.SK)
	}
	if c.Replace {
		keep = nil
	}
	n, err := k.ImportAbsent(a.Ctx, textfile.NewReader(in), keep)
	if err != nil {
		return fmt.Errorf("the import stopped after %s, and can be repeated: %w", display.Count(n-kept, "item"), err)
	}
	if kept > 0 {
		return fmt.Errorf("imported %s, and kept %d with other values: --replace overwrites those",
			display.Count(n-kept, "item"), kept)
	}
	return a.PrintResult(map[string]int{"items": n}, func() { a.Printf("Imported %s.\n", display.Count(n, "item")) })
}
