package study

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/pelletier/go-toml/v2"

	"granary/netsim"
)

// positionInError matches the positions in netsim's errors. In a merged topology, they refer to no file.
var positionInError = regexp.MustCompile(`line \d+, column \d+: `)

// loadTopology sets the topology of a variant, and reports whether it is valid. The table [network] is merged into the
// topology as a TOML document, which netsim then checks.
func (s *study) loadTopology(v *variant) bool {
	v.topologyName = v.Topology
	isPreset := slices.Contains(netsim.PresetNames(), v.Topology)
	if !isPreset {
		v.topologyName = s.resolvePath(v.Topology)
	}
	if !s.require(v.Topology != "" || v.Network != nil, "topology", "the study needs a topology: a file, or one of %v",
		netsim.PresetNames()) {
		return false
	}

	var err error
	if v.Topology != "" {
		v.topology, err = netsim.LoadTopology(v.topologyName, v.readInput)
		if !s.accept(err, "topology") || v.Network == nil {
			return err == nil
		}
	}

	base, merged := v.Inputs[v.topologyName], map[string]any{}
	if isPreset {
		base, err = netsim.PresetText(v.Topology)
	}
	if isPreset || v.Topology == "" {
		v.topologyName = s.resolvePath(filepath.Base(s.name)) // traces are then relative to the study
	}
	if !s.accept(cmp.Or(err, toml.Unmarshal(base, &merged)), "topology") {
		return false
	}
	if !s.accept(changeTopology(merged, v.Network), "network") {
		return false
	}
	if v.Inputs[v.topologyName], err = toml.Marshal(merged); err == nil {
		v.topology, err = netsim.LoadTopology(v.topologyName, v.readInput)
	}
	if err == nil {
		s.checkNetworkEffects(v)
	}
	return s.require(err == nil, "network", "%s", positionInError.ReplaceAllString(fmt.Sprint(err), ""))
}

// schedulePosition returns the time in the topology's schedules at which the measured period begins. By default, the
// multiples of the golden ratio spread any number of seeds evenly over the longest schedule.
func (v *variant) schedulePosition(seed uint64) time.Duration {
	if v.ScheduleStart != nil {
		return v.ScheduleStart.Duration
	}
	_, fraction := math.Modf(float64(seed-1) * math.Phi)
	return time.Duration(fraction * float64(v.network.SchedulePeriod()))
}

// resolvePath returns the absolute path of a file that the study names.
func (s *study) resolvePath(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(s.dir, name)
}

// restrictNodes reduces the topology of a variant to the nodes of its system.
func (s *study) restrictNodes(v *variant, path string) {
	t, names := &v.topology, v.System.Nodes
	s.checkNodeNames(v, names, path)
	for _, n := range t.Nodes {
		if len(names) > 0 && !slices.Contains(names, n.Name) {
			v.bystanders = append(v.bystanders, n.Name)
		}
	}
	v.network = *t // the two share their zones
	isOmitted := func(name string) bool { return slices.Contains(v.bystanders, name) }
	t.Links = slices.DeleteFunc(slices.Clone(t.Links), func(l netsim.Link) bool {
		return isOmitted(l.From) || isOmitted(l.To)
	})
	t.Nodes = slices.DeleteFunc(slices.Clone(t.Nodes), func(n netsim.Node) bool { return isOmitted(n.Name) })
	s.require(len(t.Nodes) > 0, path, "%s has no nodes", v.System.Name)

	// The stores of the testbed dial each other directly, so they get an open port in every zone.
	for i := range t.Zones {
		t.Zones[i].NAT = t.Zones[i].NAT && v.System.speaksS3()
	}
}
