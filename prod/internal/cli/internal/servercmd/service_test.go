package servercmd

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
		if got := fmt.Sprint(unit.checkSandbox(c)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", disk, got, want)
		}
		if err := serviceUnit(nil).checkSandbox(c); err != nil {
			t.Errorf("%s without a service: %v", disk, err)
		}
	}
}
