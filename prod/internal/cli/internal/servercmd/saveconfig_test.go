package servercmd

import (
	"path/filepath"
	"testing"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
)

// A restart drops the saved flags only if the next process finds the saved file without them.
func TestFlagsCountAsSavedOnlyIfTheFileIsFound(t *testing.T) {
	for _, dataFlag := range []bool{true, false} {
		a, dir := &app.App{}, t.TempDir()
		if dataFlag {
			a.Data = dir
		}
		loaded, err := config.Load(config.Sources{Flags: []config.FlagSetting{
			{Key: "data.dir", Value: dir, Flag: "--set"}, {Key: "node.zone", Value: "paris", Flag: "--set"}}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := saveConfig(a, loaded); err != nil {
			t.Fatal(err)
		}
		if got := a.ConfigSaved.Load(); got != dataFlag {
			t.Errorf("with --data %v: the flags count as saved: %v", dataFlag, got)
		}
	}
}

// Removing a variable from a container takes effect, so only its flags are saved.
func TestVariablesOfContainerAreNotSaved(t *testing.T) {
	for _, inContainer := range []bool{true, false} {
		dir := t.TempDir()
		a := &app.App{}
		a.Env = []string{"GRANARY_DATA_DIR=" + dir, "GRANARY_ADMIN_ALLOW_HTTP=true"}
		if inContainer {
			a.Env = append(a.Env, config.ImageVariable+"=true")
		}
		loaded, err := config.Load(config.Sources{
			Env:   a.Env,
			Flags: []config.FlagSetting{{Key: "node.zone", Value: "paris", Flag: "--zone"}},
		})
		if err == nil {
			_, err = saveConfig(a, loaded)
		}
		if err != nil {
			t.Fatal(err)
		}

		next, err := config.Load(config.Sources{File: filepath.Join(dir, config.FileName)})
		if err != nil {
			t.Fatal(err)
		}
		if next.Admin.AllowHTTP == inContainer || next.Node.Zone != "paris" {
			t.Errorf("in a container: %v; saved:\n%s", inContainer, next.OverridesTOML())
		}
	}
}
