package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestEveryPathIsResolved treats every string setting as a path unless it is listed here, so that a new path
// setting cannot be left out of resolvePaths.
func TestEveryPathIsResolved(t *testing.T) {
	notPaths := strings.Fields(`node.name node.zone peers.advertise s3.region s3.signature_v2 acme.email
		acme.directory admin.console_url admin.members_url admin.s3_url log.level log.format mail.host mail.relay
		peers.upload_limit peers.download_limit`)
	for _, value := range []string{"relative", ACME, Syslog} {
		l := &loader{out: &Loaded{File: "/etc/granary/granary.toml", origin: map[string]string{}}}
		l.keys = l.out.keySpecs()
		for _, k := range l.keys {
			target, ok := k.target.(*string)
			if !ok {
				continue
			}
			l.setFromText(l.out.File+":1", k.name, value)
			l.resolvePaths()
			want := "/etc/granary/" + value
			if slices.Contains(notPaths, k.name) || strings.HasSuffix(k.name, "listen") ||
				(value == ACME && k.shortName() == "tls_cert") || (value == Syslog && k.name == "audit.file") {
				want = value
			}
			if *target != want {
				t.Errorf("%s = %q resolves to %q, want %q", k.name, value, *target, want)
			}
		}
	}
}

// A node records the paths of its disks, so they must not depend on the working directory.
func TestPathsFromRelativeFile(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, setting := range []string{`block_dir = "a"`, `disks = ["a"]`} {
		if err := os.WriteFile(FileName, []byte("[data]\n"+setting+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		loaded, err := Load(Sources{File: FileName})
		if err != nil {
			t.Fatal(err)
		}
		if got := loaded.Data.BlockDir + strings.Join(loaded.Data.Disks, ""); got != filepath.Join(dir, "a") {
			t.Errorf("%s resolves to %q", setting, got)
		}
	}
}
