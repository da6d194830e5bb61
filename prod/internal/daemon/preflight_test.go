package daemon

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/config"
	"granary/sim/testtier"
)

// CheckConfigFiles rejects exactly the configurations with which the node fails to start, and one with which it would
// wait for its only block disk.
func TestCheckConfigFilesAgreesWithStart(t *testing.T) {
	testtier.SkipSlow(t)
	opts, dir := options(t.TempDir()), t.TempDir()
	first := start(t, opts)
	mustSucceed(t, putContent(t, first, "large", make([]byte, 1<<20)), first.StopWithShortTimeout())
	missing := filepath.Join(dir, "missing", "file")
	junk := filepath.Join(dir, "junk")
	key := filepath.Join(dir, "key")
	for path, text := range map[string]string{junk: "junk", key: strings.Repeat("ab", 32) + "\n"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	mistyped := opts
	mistyped.Config.Data.BlockDir = missing
	err := CheckConfigFiles(t.Context(), mistyped.dataDirOptions())
	if err == nil || !strings.Contains(err.Error(), "Correct data.block_dir") {
		t.Errorf("with a mistyped block directory: %v", err)
	}
	blocks := filepath.Join(opts.Config.Data.Dir, "blocks")
	mustSucceed(t, os.Rename(blocks, blocks+".away"))
	err = CheckConfigFiles(t.Context(), opts.dataDirOptions())
	if err == nil || !strings.Contains(err.Error(), "check that it is mounted") {
		t.Errorf("without any block disk: %v", err)
	}
	mustSucceed(t, os.Rename(blocks+".away", blocks))
	for _, tt := range []struct {
		want   string // in the error; empty for none
		change func(*config.Config)
	}{
		{want: "s3.tls_cert", change: func(c *config.Config) { c.S3.TLSCert, c.S3.TLSKey = missing, missing }},
		{want: "mail.tls_cert", change: func(c *config.Config) { c.Mail.TLSCert, c.Mail.TLSKey = junk, junk }},
		{want: "audit.file", change: func(c *config.Config) { c.Audit.File = missing }},
		{want: "encryption.key_file", change: func(c *config.Config) { c.Encryption.KeyFile = missing }},
		{want: "is not encrypted", change: func(c *config.Config) { c.Encryption.KeyFile = key }},
		{
			want: "mail.relay_password_file",
			change: func(c *config.Config) {
				c.Mail.Relay, c.Mail.RelayPasswordFile = "smtps://me@mail.example.org:465", missing
			},
		},
		{
			want:   "Mount its disk",
			change: func(c *config.Config) { c.Data.Disks = []string{blocks, "/proc/disk"} },
		},
		{want: "unrelated files", change: func(c *config.Config) { c.Data.Disks = []string{blocks, dir} }},
		{want: "", change: func(c *config.Config) { c.Audit.File = filepath.Join(dir, "audit.log") }},
		{want: "shares the disk", change: func(c *config.Config) { c.Data.Disks = []string{blocks, t.TempDir()} }},
		{
			want: "",
			change: func(c *config.Config) {
				c.Data.Disks = []string{blocks, t.TempDir()}
				if err := os.Mkdir(filepath.Join(c.Data.Disks[1], "allow-unmounted"), 0o700); err != nil {
					t.Fatal(err)
				}
			},
		},
		{want: "data.disks is empty", change: func(*config.Config) {}},
	} {
		next := opts
		tt.change(&next.Config)
		checked := CheckConfigFiles(t.Context(), next.dataDirOptions())
		d, err := Start(t.Context(), next)
		if err == nil {
			d.StopWithShortTimeout()
		}
		if (checked == nil) != (tt.want == "") || (checked == nil) != (err == nil) ||
			(checked != nil && !strings.Contains(checked.Error(), tt.want)) {
			t.Errorf("check: %v\nstart: %v\nwant %q", checked, err, tt.want)
		}
	}
}

// A node refuses to restart with another data directory, or with an address that it could not listen at.
func TestCheckRestart(t *testing.T) {
	var ports [2]string // the first is held by the running configuration, and the second by another program
	for i := range ports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		ports[i] = l.Addr().String()
	}
	foreign := strings.Replace(ports[0], "127.0.0.1", "192.0.2.1", 1) // not an address of this machine
	d := &Daemon{opts: options(t.TempDir()), listeners: &listeners{}}
	d.opts.Config.Peers.Listen = ports[0]
	for want, change := range map[string]func(*config.Config){
		"":             func(*config.Config) {},
		"data.dir":     func(c *config.Config) { c.Data.Dir = t.TempDir() },
		"s3.listen":    func(c *config.Config) { c.S3.Listen = ports[1] },
		"k2v.listen":   func(c *config.Config) { c.K2V.Listen = ports[0] },
		"peers.listen": func(c *config.Config) { c.Peers.Listen = foreign },
	} {
		next := d.opts.Config
		change(&next)
		d.opts.CheckRestart = func(context.Context) (*config.Config, error) { return &next, nil }
		if err := d.checkRestart(t.Context()); (err == nil) != (want == "") ||
			(err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
