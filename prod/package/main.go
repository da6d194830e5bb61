// Command package makes Debian packages of built programs, beside them:
//
//	go run ./prod/package bin/release/granary-amd64 bin/release/granary-arm64
//
// Version, time and architecture come from the program itself, so equal programs make equal packages. It runs
// in the root of the source tree. The folders beside it have the other files of the package, and those for
// containers.
package main

import (
	"bytes"
	"debug/buildinfo"
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"granary/prod/cli"
)

//go:embed debian completion monitoring
var files embed.FS

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: go run ./prod/package PROGRAM…")
		os.Exit(2)
	}
	for _, program := range os.Args[1:] {
		path, err := makePackage(program)
		if err != nil {
			fmt.Fprintln(os.Stderr, "package:", err)
			os.Exit(1)
		}
		fmt.Println(path)
	}
}

// makePackage writes the package of a program into its folder, and returns the path.
func makePackage(program string) (path string, err error) {
	b, err := readBuild(program)
	if err != nil {
		return "", err
	}
	list, err := content(program)
	if err != nil {
		return "", err
	}
	var out bytes.Buffer
	if err := writeDeb(&out, b, list); err != nil {
		return "", err
	}
	path = filepath.Join(filepath.Dir(program), fmt.Sprintf("granary_%s_%s.deb", b.version, b.arch))
	return path, os.WriteFile(path, out.Bytes(), 0o644)
}

// build is what a program knows about itself.
type build struct {
	version string // as Debian writes it
	arch    string
	time    time.Time // of the commit
}

// readBuild reads it from the program.
func readBuild(program string) (b build, err error) {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		return b, err
	}
	version, ok := strings.CutPrefix(info.Main.Version, "v")
	b.version = strings.ReplaceAll(version, "-", "~") // 1.0.0~rc1 is before 1.0.0
	for _, s := range info.Settings {
		switch s.Key {
		case "GOARCH":
			b.arch = s.Value
		case "vcs.time":
			b.time, err = time.Parse(time.RFC3339, s.Value)
		}
	}
	if !ok || b.time.IsZero() || err != nil {
		return b, errors.Join(err, fmt.Errorf("%s does not know its version: run make package in a clone "+
			"of the repository, not in a worktree", program))
	}
	return b, nil
}

// content lists the files that the package of a program installs.
func content(program string) (list []file, err error) {
	add := func(path string, mode int64, body []byte, failed error) {
		list, err = append(list, file{path, mode, body}), errors.Join(err, failed)
	}
	own := func(path, name string) {
		body, failed := files.ReadFile(name)
		add(path, 0o644, body, failed)
	}
	read := func(path, name string, mode int64) {
		body, failed := os.ReadFile(name)
		add(path, mode, body, failed)
	}
	read("usr/bin/granary", program, 0o755)
	own(configFile, "debian/granary.toml")
	own("usr/lib/systemd/system/granary.service", "debian/granary.service")
	own("usr/lib/sysusers.d/granary.conf", "debian/sysusers.conf")
	own("usr/lib/tmpfiles.d/granary.conf", "debian/tmpfiles.conf")
	own("usr/share/bash-completion/completions/granary", "completion/granary.bash")
	own("usr/share/zsh/vendor-completions/_granary", "completion/granary.zsh")
	own("usr/share/fish/vendor_completions.d/granary.fish", "completion/granary.fish")
	own("usr/share/doc/granary/examples/alerts.yaml", "monitoring/alerts.yaml")
	own("usr/share/doc/granary/examples/dashboard.json", "monitoring/dashboard.json")
	read("usr/share/doc/granary/copyright", "LICENSE", 0o644)
	pages, failed := filepath.Glob("docs/*/*.md")
	err = errors.Join(err, failed)
	for _, page := range append(pages, "docs/README.md") {
		read("usr/share/doc/granary/"+strings.TrimPrefix(page, "docs/"), page, 0o644)
	}
	manual, failed := compress([]byte(cli.Manual()))
	add("usr/share/man/man1/granary.1.gz", 0o644, manual, failed)
	return list, err
}
