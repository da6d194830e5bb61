// Command docsite prepares the documentation for mdBook, which turns it into a site. "make docs" runs both.
//
// The pages are written to be read in the repository, and link to design documents, results and source files outside
// docs. To keep those links working without a hosting service, docsite follows all of them, and includes their targets
// in the site. It derives the navigation from the lists in docs/README.md, so a page is listed in only one place.
//
// Run it in the root of the repository:
//
//	docsite DIR
//
// DIR must not exist. It receives the configuration of mdBook, and the book's sources in DIR/src.
package main

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

//go:embed book
var bookFiles embed.FS

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: docsite DIR")
		os.Exit(2)
	}
	if err := writeBook(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "docsite:", err)
		os.Exit(1)
	}
}

func writeBook(dir string) error {
	repo, err := openRepository(".")
	if err != nil {
		return err
	}
	sources, err := buildSources(repo)
	if err != nil {
		return err
	}

	configuration, err := fs.Sub(bookFiles, "book")
	if err != nil {
		return err
	}
	if err := os.CopyFS(dir, configuration); err != nil {
		return err
	}
	for name, content := range sources {
		if err := writeFile(filepath.Join(dir, "src", name), content); err != nil {
			return err
		}
	}
	logo, err := fs.ReadFile(repo, "docs/logo.svg")
	if err != nil {
		return err
	}
	return writeFile(filepath.Join(dir, "theme", "favicon.svg"), logo)
}

func writeFile(path string, content []byte) error {
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644))
}

// repository is a source tree. All its paths are relative to its root, with slashes.
type repository struct {
	fs.FS
	// files are those that git tracks. No others are published, because a linked directory may also hold the results
	// and secrets of somebody who has followed a guide in it.
	files []string
}

func openRepository(root string) (repository, error) {
	list, err := exec.Command("git", "-C", root, "ls-files", "-z").Output()
	if err != nil {
		return repository{}, fmt.Errorf("list the files of the repository with git: %w", err)
	}
	return repository{FS: os.DirFS(root), files: strings.Split(strings.TrimSuffix(string(list), "\x00"), "\x00")}, nil
}
