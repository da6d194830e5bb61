package study

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/pelletier/go-toml/v2"

	"granary/netsim"
)

// positionInError matches the positions in netsim's errors. In a merged topology, they refer to no file.
var positionInError = regexp.MustCompile(`line \d+, column \d+: `)

// loadTopology sets the topology of a variant, and reports whether it is valid. The table [network] is merged into the
// topology as a TOML document, so this package need not know any of netsim's keys.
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
	if v.Inputs[v.topologyName], err = toml.Marshal(mergeValues(merged, v.Network, "")); err == nil {
		v.topology, err = netsim.LoadTopology(v.topologyName, v.readInput)
	}
	return s.require(err == nil, "network", "%s", positionInError.ReplaceAllString(fmt.Sprint(err), ""))
}

// resolvePath returns the absolute path of a file that the study names.
func (s *study) resolvePath(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(s.dir, name)
}

// mergeValues returns the TOML value base, which has the given key, with the changes applied. Tables are merged key by
// key. So are the zones, nodes and links with the same name or the same ends. Any other value is replaced.
func mergeValues(base, changes any, key string) any {
	switch base := base.(type) {
	case map[string]any:
		if table, ok := changes.(map[string]any); ok {
			for key, value := range table {
				base[key] = mergeValues(base[key], value, key)
			}
			return base
		}
	case []any:
		if list, ok := changes.([]any); ok && slices.Contains([]string{"zone", "node", "link"}, key) {
			for _, entry := range list {
				isSame := func(other any) bool { return identifyEntry(other) == identifyEntry(entry) }
				if i := slices.IndexFunc(base, isSame); i >= 0 {
					base[i] = mergeValues(base[i], entry, "")
				} else {
					base = append(base, entry)
				}
			}
			return base
		}
	}
	return changes
}

func identifyEntry(entry any) string {
	table, _ := entry.(map[string]any)
	return fmt.Sprintln(table["name"], table["from"], table["to"])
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
		t.Zones[i].NAT = t.Zones[i].NAT && (v.System.Type == granary || s.Real)
	}
}
