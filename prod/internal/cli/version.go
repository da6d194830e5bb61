package cli

import (
	"granary/core/cluster/membership"
	"granary/core/lib/rpc"
	"granary/prod"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/storage/datadir"
)

// Release is the number of the latest release. See docs/internals/releasing.md.
const Release = "0.8.0"

// The Makefile sets these at link time, so that a checkout without tags can build a release.
var version, commit string

// Version returns the program's version. That of a development build contains "+dev".
func Version() string { return currentBuild().Version }

// buildDescription is the output of the version command.
type buildDescription struct {
	Version      string `json:"version"`
	Commit       string `json:"commit,omitempty"`
	DataFormat   int    `json:"data_format"`
	ProtocolMin  int    `json:"protocol_min"`
	ProtocolMax  int    `json:"protocol_max"`
	FeatureLevel int    `json:"feature_level"` // the highest that this build supports
	// SocketHandover tells a node of 0.7.0 that restarts into this build that it may leave its listening sockets open.
	SocketHandover bool `json:"socket_handover"`
}

func currentBuild() buildDescription {
	b := buildDescription{
		Version:        version,
		Commit:         commit,
		DataFormat:     datadir.DataFormat,
		ProtocolMin:    rpc.VersionLowest,
		ProtocolMax:    rpc.VersionHighest,
		FeatureLevel:   int(membership.LevelMax),
		SocketHandover: true,
	}
	if b.Version == "" {
		build := prod.ReadBuild()
		b.Version, b.Commit = build.Version, build.Commit
	}
	return b
}

type versionCmd struct{}

// Run prints the version, and the formats that it supports.
func (versionCmd) Run(a *app.App) error {
	b := currentBuild()
	return a.PrintResult(b, func() {
		a.Printf("granary %s\n", b.Version)
		if b.Commit != "" {
			a.Printf("commit:         %s\n", b.Commit)
		}
		a.Printf("data format:    %d\n", b.DataFormat)
		a.Printf("node protocol:  %d", b.ProtocolMin)
		if b.ProtocolMax != b.ProtocolMin {
			a.Printf(" to %d", b.ProtocolMax)
		}
		a.Printf("\nfeature level:  %d\n", b.FeatureLevel)
	})
}
