// Package prod identifies the source of granary from which a program was built. The packages below it are the product.
//
// This package is not public API, and may change at any time.
package prod

import (
	_ "embed"
	"reflect"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
)

//go:embed package/releases.txt
var releases string

// Build identifies a source tree.
type Build struct {
	// Version is the number of a release if the module has that version. Otherwise it is that of the last release,
	// followed by "+dev".
	Version string
	Commit  string // empty if unknown; may be abbreviated
}

// ReadBuild returns what the go command has recorded of granary's module, whether that was a checkout, a download or a
// dependency.
func ReadBuild() Build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return describeBuild(info, releases)
}

var (
	releaseLine   = regexp.MustCompile(`(?m)^(\d\S*) (\w+)`)
	pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)
)

func describeBuild(info *debug.BuildInfo, releases string) (b Build) {
	path := strings.TrimSuffix(reflect.TypeFor[Build]().PkgPath(), "/prod")
	module, settings := &info.Main, info.Settings
	if i := slices.IndexFunc(info.Deps, func(m *debug.Module) bool { return m.Path == path }); i >= 0 {
		module, settings = info.Deps[i], nil // the settings describe the checkout of another module
	}
	if module.Replace != nil {
		module = module.Replace
	}

	for _, line := range releaseLine.FindAllStringSubmatch(releases, -1) {
		if module.Version == "v"+line[1] {
			return Build{Version: line[1], Commit: line[2]}
		}
		b.Version = line[1] + "+dev"
	}
	if match := pseudoVersion.FindStringSubmatch(module.Version); match != nil {
		b.Commit = match[1]
	}
	if i := slices.IndexFunc(settings, func(s debug.BuildSetting) bool { return s.Key == "vcs.revision" }); i >= 0 {
		b.Commit = settings[i].Value
	}
	if b.Commit != "" {
		b.Version += "." + b.Commit[:min(len(b.Commit), 12)]
	}
	if slices.Contains(settings, debug.BuildSetting{Key: "vcs.modified", Value: "true"}) {
		b.Version += ".modified"
	}
	return b
}

// String returns the version and the commit, for a person.
func (b Build) String() string {
	if b.Commit == "" {
		return b.Version
	}
	return b.Version + " (commit " + b.Commit + ")"
}
