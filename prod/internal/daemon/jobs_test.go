package daemon

import (
	"path/filepath"
	"slices"
	"testing"

	"granary/prod/internal/config"
)

// Every job that the configuration accepts exists and gets its limit, and no other job has a limit.
func TestConfiguredJobSpeeds(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	for _, name := range config.ThrottledJobs {
		opts.Config.Jobs.Speeds = append(opts.Config.Jobs.Speeds, name+"=7M")
	}
	for _, s := range start(t, opts).node.Jobs().States() {
		want := int64(0)
		if slices.Contains(config.ThrottledJobs, s.Name) {
			want = 7e6
		}
		if s.Speed != want {
			t.Errorf("job %s has a limit of %d, want %d", s.Name, s.Speed, want)
		}
	}
}
