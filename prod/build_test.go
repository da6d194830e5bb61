package prod

import (
	"runtime/debug"
	"testing"
)

const module = "granary"

func TestDescribeBuild(t *testing.T) {
	const commit, pseudo = "0123456789abcdef", "v1.1.1-0.20270101000000-0123456789ab"
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: commit}, {Key: "vcs.modified", Value: "true"}}
	main := func(version string, settings ...debug.BuildSetting) debug.BuildInfo {
		return debug.BuildInfo{Main: debug.Module{Path: module, Version: version}, Settings: settings}
	}
	dependency := func(version string, replacement *debug.Module) debug.BuildInfo {
		return debug.BuildInfo{
			Main:     debug.Module{Path: "lab", Version: "v1.0.0"},
			Deps:     []*debug.Module{{Path: module, Version: version, Replace: replacement}},
			Settings: checkout,
		}
	}
	for name, c := range map[string]struct {
		info debug.BuildInfo
		want Build
	}{
		"go run":              {main("(devel)"), Build{"1.1.0+dev", ""}},
		"a clone":             {main(pseudo, checkout[0]), Build{"1.1.0+dev.0123456789ab", commit}},
		"a modified release":  {main("v1.1.0+dirty", checkout...), Build{"1.1.0+dev.0123456789ab.modified", commit}},
		"a download":          {main("v1.1.0"), Build{"1.1.0", "bbbb"}},
		"an untagged one":     {main(pseudo), Build{"1.1.0+dev.0123456789ab", "0123456789ab"}},
		"a dependency":        {dependency("v1.1.0", nil), Build{"1.1.0", "bbbb"}},
		"a local replacement": {dependency("v1.1.0", &debug.Module{Version: "(devel)"}), Build{"1.1.0+dev", ""}},
	} {
		if got := describeBuild(&c.info, "# releases\n1.0.0 aaaa\n1.1.0 bbbb\n"); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
