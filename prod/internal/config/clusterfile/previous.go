package clusterfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"granary/core/api/admin/layoutapi"
	"granary/core/layout"
	"granary/core/rt"
)

// previousLayout holds the fields of an admin.LayoutSimulation that ParsePreviousLayout reads.
type previousLayout struct {
	Version uint64 `json:"version"` // 0 counts as 1
	Split   uint8  `json:"split"`
	layoutapi.Params
	// Nodes gives the zones and capacities of the nodes. An unlisted node takes its values from the new
	// description or, failing that, gets its own zone and the maximum capacity.
	Nodes []layoutapi.SimulatedNode `json:"nodes"`
	// Table lists the node names for each partition.
	Table [][]string `json:"table"`
}

// ParsePreviousLayout parses the JSON output of a layout simulation, and returns it as a layout version with the
// names of its nodes. f is the new cluster description, and path is used only in error messages. The version
// can be the starting point for computing a new layout, but must not be stored in a cluster.
//
// Errors: only the first error is returned.
func ParsePreviousLayout(path string, raw []byte, f *ClusterDescription) (*layout.Version, map[rt.NodeID]string,
	error) {
	var t previousLayout
	if err := json.Unmarshal(raw, &t); err != nil {
		offset := int64(0)
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			offset = syntax.Offset
		} else if kind, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			offset = kind.Offset
		}
		before := raw[:min(max(offset-1, 0), int64(len(raw)))]
		line := 1 + bytes.Count(before, []byte("\n"))
		return nil, nil, fmt.Errorf("%s:%d:%d: %w; expected the output of granary layout simulate --json", path,
			line, len(before)-bytes.LastIndexByte(before, '\n'), err)
	}

	v, err := t.toVersion(f)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w; expected the output of granary layout simulate --json", path, err)
	}

	names := map[rt.NodeID]string{}
	for _, n := range t.Nodes {
		names[layout.NodeIDFromName(n.Name)] = n.Name
	}

	for _, name := range slices.Concat(t.Table...) {
		names[layout.NodeIDFromName(name)] = name
	}
	return v, names, nil
}

// toVersion converts the partition table to a layout version.
func (l *previousLayout) toVersion(f *ClusterDescription) (*layout.Version, error) {
	if len(l.Table) == 0 {
		return nil, errors.New("table: missing or empty")
	}
	if l.Version > versionMax {
		return nil, fmt.Errorf("version: %d: must be at most %d", l.Version, uint64(versionMax))
	}
	if l.isOtherCluster(f) {
		return nil, errors.New("table: none of its nodes is in the description, so it belongs to another cluster")
	}

	v := &layout.Version{Number: max(l.Version, 1), Algorithm: layout.Algorithm, Split: l.Split}
	v.Params = layout.Params{
		Replicas:   len(l.Table[0]),
		MinZones:   l.MinZones,
		MinRegions: l.MinRegions,
		Partitions: len(l.Table),
		Tolerance:  l.Tolerance,
	}
	coded, err := v.Params.WithCode(l.Code)
	if err != nil {
		return nil, err
	}

	v.Params.Data = coded.Data
	if v.Number > 1 {
		v.Parent[0] = 1 // placeholder for an unknown parent
	}
	if err := v.Params.Validate(); err != nil {
		return nil, fmt.Errorf("table of %d partitions with %d nodes in the first: %w", len(l.Table),
			len(l.Table[0]), err)
	}

	v.Roles = l.collectRoles(f)
	if len(v.Roles) > layout.NodesMax {
		return nil, fmt.Errorf("%d nodes exceed the maximum of %d", len(v.Roles), layout.NodesMax)
	}

	index := map[rt.NodeID]uint16{}
	for i, r := range v.Roles {
		if err := r.Validate(); err != nil {
			return nil, err
		}
		index[r.Node] = uint16(i)
	}

	for p, row := range l.Table {
		var entries []uint16
		for _, name := range row {
			entries = append(entries, index[layout.NodeIDFromName(name)])
		}
		slices.Sort(entries)
		if len(entries) != v.Params.Replicas || len(slices.Compact(slices.Clone(entries))) != len(entries) {
			return nil, fmt.Errorf("table: partition %d is on %.200q: expected %d distinct nodes", p, row,
				v.Params.Replicas)
		}
		v.Table = append(v.Table, entries...)
		for position := 0; v.Params.HasCode() && position < len(entries); position++ {
			v.Positions = append(v.Positions, byte(position)) // any numbering leads to the same moves
		}
	}

	v.Size = uint64(layout.CapacityMax)
	for i, load := range v.PartitionCounts() {
		if load > 0 {
			v.Size = min(v.Size, v.Roles[i].Capacity/uint64(load))
		}
	}
	return v, nil
}

// versionMax is the highest version number accepted in a previous layout.
const versionMax = 1 << 62

// isOtherCluster reports whether the new description has nodes, none of which appears in the partition table.
func (l *previousLayout) isOtherCluster(f *ClusterDescription) bool {
	names := slices.Concat(l.Table...)
	isInTable := func(n Node) bool { return slices.Contains(names, n.Name) }
	return len(f.Nodes) > 0 && !slices.ContainsFunc(f.Nodes, isInTable)
}

// collectRoles returns a role for every node in Table or Nodes, sorted by node ID.
func (l *previousLayout) collectRoles(f *ClusterDescription) []layout.Role {
	known := map[string]layout.Role{}
	for _, n := range f.Nodes {
		known[n.Name] = layout.Role{Zone: layout.NormalizeZoneName(n.Zone), Capacity: n.Capacity}
	}

	in := map[rt.NodeID]layout.Role{}
	for _, n := range l.Nodes {
		known[n.Name] = layout.Role{Zone: layout.NormalizeZoneName(n.Zone), Capacity: n.Capacity}
		in[layout.NodeIDFromName(n.Name)] = known[n.Name]
	}

	for _, name := range slices.Concat(l.Table...) {
		r, ok := known[name]
		if !ok {
			r = layout.Role{Zone: layout.NormalizeZoneName(name)}
		}
		if r.Capacity == 0 { // unknown, or now a gateway: assume that its old capacity was sufficient
			r.Capacity = layout.CapacityMax
		}
		in[layout.NodeIDFromName(name)] = r
	}

	roles := make([]layout.Role, 0, len(in))
	for id, r := range in {
		r.Node = id
		roles = append(roles, r)
	}
	slices.SortFunc(roles, func(a, b layout.Role) int { return a.Node.Compare(b.Node) })
	return roles
}
