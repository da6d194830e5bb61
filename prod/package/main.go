// Command package builds a Debian package for each granary binary, in the binary's directory:
//
//	go run ./prod/package -version 1.2.3 -time 1800000000 bin/release/granary-amd64 bin/release/granary-arm64
//
// Identical binaries, sources and flags produce identical packages. Run it from the root of the source tree, or
// use make package. The subdirectories of prod/package hold the package's other files and the container
// definitions.
package main

import (
	"bytes"
	"debug/buildinfo"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"granary/prod/internal/cli"
)

// sourceDir holds the package's other files.
const sourceDir = "prod/package/"

func main() {
	version := flag.String("version", "", "the version with which the binaries were linked")
	seconds := flag.Int64("time", 0, "the Unix time of their commit")
	flag.Parse()
	if *version == "" || *seconds == 0 || flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "usage: go run ./prod/package -version VERSION -time SECONDS PROGRAM…")
		os.Exit(2)
	}
	for _, program := range flag.Args() {
		path, err := writeDebForBinary(program, buildInfo{version: *version, time: time.Unix(*seconds, 0)})
		if err != nil {
			fmt.Fprintln(os.Stderr, "package:", err)
			os.Exit(1)
		}
		fmt.Println(path)
	}
}

// writeDebForBinary writes the package for a binary into the binary's directory and returns its path.
func writeDebForBinary(program string, b buildInfo) (path string, err error) {
	if b.arch, err = readArchitecture(program); err != nil {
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

// buildInfo describes a binary.
type buildInfo struct {
	version string // in Debian's version syntax
	arch    string
	time    time.Time // commit time
}

func readArchitecture(program string) (string, error) {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		return "", err
	}
	for _, s := range info.Settings {
		if s.Key == "GOARCH" {
			return s.Value, nil
		}
	}
	return "", fmt.Errorf("%s does not record its architecture", program)
}

// packageFiles lists the files that the package installs.
func packageFiles(program string) (list []archiveFile, err error) {
	add := func(path string, mode int64, body []byte, readErr error) {
		list, err = append(list, archiveFile{path, mode, body}), errors.Join(err, readErr)
	}
	addFromDisk := func(path, name string, mode int64) {
		body, readErr := os.ReadFile(name)
		add(path, mode, body, readErr)
	}
	addSource := func(path, name string) { addFromDisk(path, sourceDir+name, 0o644) }

	addFromDisk("usr/bin/granary", program, 0o755)
	addSource(configFile, "debian/granary.toml")
	addSource("usr/lib/systemd/system/granary.service", "debian/granary.service")
	addSource("usr/lib/systemd/system/granary-backup.service", "debian/granary-backup.service")
	addSource("usr/lib/systemd/system/granary-backup-failed.service", "debian/granary-backup-failed.service")
	addSource("usr/lib/systemd/system/granary-backup.timer", "debian/granary-backup.timer")
	addSource("usr/share/granary/backup.env", "debian/backup.env")
	addSource("usr/lib/sysusers.d/granary.conf", "debian/sysusers.conf")
	addSource("usr/lib/tmpfiles.d/granary.conf", "debian/tmpfiles.conf")
	addSource("usr/share/bash-completion/completions/granary", "completion/granary.bash")
	addSource("usr/share/zsh/vendor-completions/_granary", "completion/granary.zsh")
	addSource("usr/share/fish/vendor_completions.d/granary.fish", "completion/granary.fish")
	addSource(docDir+"examples/alerts.yaml", "monitoring/alerts.yaml")
	addSource(docDir+"examples/dashboard.json", "monitoring/dashboard.json")

	const separation = "usr/share/granary/separate-backup/" // copied to /etc/systemd/system
	addSource(separation+"granary-backup.service.d/10-separate-user.conf", "debian/separate-user.conf")
	addSource(separation+"granary-backup-proxy.socket", "debian/granary-backup-proxy.socket")
	addSource(separation+"granary-backup-proxy.service", "debian/granary-backup-proxy.service")
	addFromDisk("usr/sbin/granary-backup-setup", sourceDir+"debian/granary-backup-setup", 0o755)

	addFromDisk(docDir+"copyright", "LICENSE", 0o644)
	pages, readErr := listDocumentation(os.DirFS("."))
	list, err = append(list, pages...), errors.Join(err, readErr)

	manual, readErr := gzipBytes([]byte(cli.ManPage()))
	add("usr/share/man/man1/granary.1.gz", 0o644, manual, readErr)
	return list, err
}
