package servercmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/cli/internal/app"
)

// TestRestartFlags checks which flags outlive an edit of a configuration file that existed before the node started.
func TestRestartFlags(t *testing.T) {
	for initial, want := range map[bool]string{true: "node.zone=z", false: "node.zone=z peers.advertise=old:1"} {
		file := filepath.Join(t.TempDir(), "granary.toml")
		zone := "z"
		advertise := "old:1"
		write := func(text string) {
			if err := os.WriteFile(file, []byte("[node]\nzone = \"other\"\n"+text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("")
		var said strings.Builder
		a := &app.App{Invocation: app.Invocation{Err: &said}, GlobalFlags: app.GlobalFlags{Config: file}}
		r := newRelauncher(a, app.ConfigFlags{Zone: &zone, Advertise: &advertise}, initial)
		loaded, err := a.LoadConfig(r.flags)
		if err != nil {
			t.Fatal(err)
		}
		if r.warnOfOverriddenSettings(loaded); strings.Count(said.String(), "is ignored, because --zone") != 1 {
			t.Errorf("warnings: %q", &said)
		}
		write("[peers]\nadvertise = \"new\"\n")
		args, err := r.commandLine()
		if got := strings.ReplaceAll(strings.Join(args[3:], " "), "--set ", ""); got != want || err != nil {
			t.Errorf("init or join: %v: flags %q, %v; want %q", initial, got, err, want)
		}
	}
}
