package cluster

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"

	"granary/bench/report"
)

// Program is the binary of a measured system.
type Program struct{ Path, Version string }

// versionPatterns match the output of each system's --version, and capture the version.
var versionPatterns = map[report.System]*regexp.Regexp{
	report.Current: regexp.MustCompile(`^granary (\S+)`),
	report.Before:  regexp.MustCompile(`^granary (\S+)`),
	report.Garage:  regexp.MustCompile(`^garage (?:cargo:|git:)?v?(\S+)`),
	report.MinIO:   regexp.MustCompile(` version (?:RELEASE\.)?(\d{4}-\d\d-\d\d|\S+)`),
}

// IdentifyPrograms asks each selected binary for its version, so that a wrong path is reported before the
// first measurement. garageVersion, if not empty, replaces the version that Garage reports.
func IdentifyPrograms(ctx context.Context, binaries map[report.System]*string,
	garageVersion string) (map[report.System]Program, error) {
	programs := map[report.System]Program{}
	for system, path := range binaries {
		if *path == "" {
			continue
		}
		output, err := exec.CommandContext(ctx, *path, "--version").Output()
		if err != nil {
			return nil, fmt.Errorf("get the version of %s: %w", system, err)
		}
		match := versionPatterns[system].FindSubmatch(output)
		if match == nil {
			return nil, fmt.Errorf("%s is not a %s binary: its version is %.60q", *path, system, output)
		}
		version := string(match[1])
		if system == report.Garage && garageVersion != "" {
			version = garageVersion
		}
		programs[system] = Program{Path: *path, Version: version}
	}
	return programs, nil
}
