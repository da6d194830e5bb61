// Command package builds a Debian package for each granary binary, in the binary's directory:
//
//	go run ./prod/package bin/release/granary-amd64 bin/release/granary-arm64
//
// The version, timestamp and architecture are read from the binary, so identical binaries produce identical
// packages. Run it from the root of the source tree. The subdirectories of prod/package hold the package's
// other files and the container definitions.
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
		path, err := writeDebForBinary(program)
		if err != nil {
			fmt.Fprintln(os.Stderr, "package:", err)
			os.Exit(1)
		}
		fmt.Println(path)
	}
}

// writeDebForBinary writes the package for a binary into the binary's directory and returns its path.
func writeDebForBinary(program string) (path string, err error) {
	b, err := readBuildInfo(program)
	if err != nil {
		return "", err
	}
	list, err := packageFiles(program)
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

// buildInfo is the version information embedded in a binary.
type buildInfo struct {
	version string // in Debian's version syntax
	arch    string
	time    time.Time // commit time
}

// readBuildInfo reads the version, architecture and commit time from a binary.
func readBuildInfo(program string) (b buildInfo, err error) {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		return b, err
	}
	version, ok := strings.CutPrefix(info.Main.Version, "v")
	b.version = strings.ReplaceAll(version, "-", "~") // 1.0.0~rc1 sorts before 1.0.0
	for _, s := range info.Settings {
		switch s.Key {
		case "GOARCH":
			b.arch = s.Value
		case "vcs.time":
			b.time, err = time.Parse(time.RFC3339, s.Value)
		}
	}
	if !ok || b.time.IsZero() || err != nil {
		return b, errors.Join(err, fmt.Errorf("%s has no version information: run make package in a clone of "+
			"the repository, not in a worktree", program))
	}
	return b, nil
}

// packageFiles lists the files that the package installs.
func packageFiles(program string) (list []archiveFile, err error) {
	add := func(path string, mode int64, body []byte, readErr error) {
		list, err = append(list, archiveFile{path, mode, body}), errors.Join(err, readErr)
	}
	addEmbedded := func(path, name string) {
		body, readErr := files.ReadFile(name)
		add(path, 0o644, body, readErr)
	}
	addFromDisk := func(path, name string, mode int64) {
		body, readErr := os.ReadFile(name)
		add(path, mode, body, readErr)
	}
	addFromDisk("usr/bin/granary", program, 0o755)
	addEmbedded(configFile, "debian/granary.toml")
	addEmbedded("usr/lib/systemd/system/granary.service", "debian/granary.service")
	addEmbedded("usr/lib/sysusers.d/granary.conf", "debian/sysusers.conf")
	addEmbedded("usr/lib/tmpfiles.d/granary.conf", "debian/tmpfiles.conf")
	addEmbedded("usr/share/bash-completion/completions/granary", "completion/granary.bash")
	addEmbedded("usr/share/zsh/vendor-completions/_granary", "completion/granary.zsh")
	addEmbedded("usr/share/fish/vendor_completions.d/granary.fish", "completion/granary.fish")
	addEmbedded("usr/share/doc/granary/examples/alerts.yaml", "monitoring/alerts.yaml")
	addEmbedded("usr/share/doc/granary/examples/dashboard.json", "monitoring/dashboard.json")
	addFromDisk("usr/share/doc/granary/copyright", "LICENSE", 0o644)
	pages, readErr := filepath.Glob("docs/*/*.md")
	err = errors.Join(err, readErr)
	for _, page := range append(pages, "docs/README.md") {
		addFromDisk("usr/share/doc/granary/"+strings.TrimPrefix(page, "docs/"), page, 0o644)
	}
	manual, readErr := gzipBytes([]byte(cli.ManPage()))
	add("usr/share/man/man1/granary.1.gz", 0o644, manual, readErr)
	return list, err
}
