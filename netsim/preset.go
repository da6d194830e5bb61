package netsim

import (
	"embed"
	"fmt"
	"path/filepath"
	"slices"
)

//go:embed presets/*.toml
var presetFiles embed.FS

// PresetNames returns the names of the built-in topologies.
func PresetNames() []string {
	return []string{
		"lan", "3dc-100ms", "3dc-100ms-flat", "homes",
		"clean10", "clean20", "short10", "dsl", "cable", "wifi", "bursts", "lte", "starlink", "lossy24", "lossy",
		"policer", "reorder", "call", "shared", "dslshared",
	}
}

// Preset returns a built-in topology:
//
//   - lan: 3 nodes in 3 racks, with 0.1 ms one-way latency and 10 Gbit/s between any two.
//   - 3dc-100ms: 3 zones of 2 nodes, with a one-way latency of 50 ms ± 10 ms between zones and 0.25 ms within
//     a zone.
//   - 3dc-100ms-flat: the same without jitter or latency within a zone, so that elapsed virtual time divided
//     by 100 ms is the number of round trips.
//   - homes: 3 zones of 1 node with a round-trip time of 24 ms, uplinks of 20, 50 and 10 Mbit/s, and queues
//     of 200 ms. The third zone is behind NAT.
//   - all others: 4 zones of 1 node, of which zone a has the kind of connection that the preset is named for.
//     Their files give the figures and sources.
//
// Errors: ErrTopology for an unknown name.
func Preset(name string) (Topology, error) {
	data, err := PresetText(name)
	if err != nil {
		return Topology{}, err
	}
	return ParseTopology(data)
}

// PresetText returns the topology file of a preset, for programs that change it before they parse it.
//
// Errors: ErrTopology for an unknown name.
func PresetText(name string) ([]byte, error) {
	data, err := presetFiles.ReadFile("presets/" + name + ".toml")
	if err != nil {
		return nil, fmt.Errorf("preset %q: %w: the presets are %v", name, ErrTopology, PresetNames())
	}
	return data, nil
}

// LoadTopology returns the preset with the given name if there is one. Otherwise it parses the file that read (such
// as textfile.ReadList) returns for the name. It also calls read for the traces that the file names, whose paths are
// relative to the file's directory.
//
// Errors: ErrTopology, or the error from reading the topology file.
func LoadTopology(name string, read func(name string) ([]byte, error)) (Topology, error) {
	if slices.Contains(PresetNames(), name) {
		return Preset(name)
	}
	data, err := read(name)
	if err != nil {
		return Topology{}, fmt.Errorf("topology %q is neither a preset %v nor a readable file: %w", name, PresetNames(),
			err)
	}
	return parseTopology(data, func(trace string) ([]byte, error) {
		if !filepath.IsAbs(trace) {
			trace = filepath.Join(filepath.Dir(name), trace)
		}
		return read(trace)
	})
}
