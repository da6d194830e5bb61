package localnode

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/config"
)

// make check-package compares these verdicts with a real systemd.
func TestSandboxOfService(t *testing.T) {
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("/usr", link); err != nil {
		t.Fatal(err)
	}
	unit := parseServiceUnit("ProtectSystem=strict\nProtectHome=yes\nStateDirectory=granary\n" +
		`ReadWritePaths=-/disks "/media/My Disk" /home/anna ` + filepath.Dir(link))

	const accepted = "<nil>"
	for disk, want := range map[string]string{
		"/var/lib/granary/blocks": accepted,
		"/disks=4T":               accepted,
		"/media/My Disk/a":        accepted,
		"/disks2":                 "ReadWritePaths=-/disks2",
		link + "/new":             "ReadWritePaths=",
		"/home/anna/disk":         "hides /home/anna/disk",
	} {
		c := config.Config{Data: config.Data{Dir: "/var/lib/granary", Disks: []string{disk}}}
		if got := fmt.Sprint(unit.CheckSandbox(c)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", disk, got, want)
		}
		if err := Service(nil).CheckSandbox(c); err != nil {
			t.Errorf("%s without a service: %v", disk, err)
		}
	}
}

func TestFindCredential(t *testing.T) {
	const unit = "[Service]\nLoadCredential=key:/etc/old\n#LoadCredential=tls:/etc/comment\n" +
		"LoadCredential=tls.key:/etc/tls\n# override.conf\n LoadCredentialEncrypted = key:/etc/new\n"
	for id, want := range map[string]credential{
		"key":     {path: "/etc/new", isEncrypted: true},
		"tls.key": {path: "/etc/tls"},
		"tls":     {},
	} {
		if got := findCredential(unit, id); got != want {
			t.Errorf("%s: got %+v, want %+v", id, got, want)
		}
	}
}

func TestStartResetsStartLimit(t *testing.T) {
	dir := t.TempDir()
	script := "#!/bin/sh\necho $1 >>$0.log\n[ $1 != reset-failed ]\n"
	if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)

	if err := (Service{}).Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(filepath.Join(dir, "systemctl.log"))
	if want := "reset-failed\nrestart\n"; string(got) != want || err != nil {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}
