package servercmd

import (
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
		if err := saveConfig(a, loaded); err != nil {
			t.Fatal(err)
		}
		if got := a.ConfigSaved.Load(); got != dataFlag {
			t.Errorf("with --data %v: the flags count as saved: %v", dataFlag, got)
		}
	}
}
