package clusterfile

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode"

	"granary/core/layout"
	"granary/core/rt"
	"granary/prod/internal/config"
	"granary/prod/textfile"
)

// fileMax is the maximum size of a description file.
const fileMax textfile.Limit = 16 << 20

// ClusterDescription is a parsed cluster description.
type ClusterDescription struct {
	Params layout.Params
	Nodes  []Node // in file order
}

// Node describes one node of a cluster description.
type Node struct {
	Name     string
	Zone     string
	Capacity uint64 // in bytes; 0 for a gateway
}

// Roles returns the layout roles of the nodes. Node IDs are derived from the names.
func (d *ClusterDescription) Roles() []layout.Role {
	list := make([]layout.Role, len(d.Nodes))
	for i, n := range d.Nodes {
		list[i] = layout.Role{
			Node:     layout.NodeIDFromName(n.Name),
			Zone:     layout.NormalizeZoneName(n.Zone),
			Capacity: n.Capacity,
		}
	}
	return list
}

// NodeNames maps node IDs to node names.
func (d *ClusterDescription) NodeNames() map[rt.NodeID]string {
	names := map[rt.NodeID]string{}
	for _, n := range d.Nodes {
		names[layout.NodeIDFromName(n.Name)] = n.Name
	}
	return names
}

// Read reads and parses the cluster description in a file.
func Read(path string) (*ClusterDescription, error) {
	text, err := textfile.Read(path, fileMax)
	if err != nil {
		return nil, err
	}
	return Parse(path, text)
}

// document is a cluster description as it is written.
type document struct {
	Replicas   int         `toml:"replicas"`
	MinZones   int         `toml:"min_zones"`
	MinRegions int         `toml:"min_regions"`
	Partitions int         `toml:"partitions"`
	Tolerance  any         `toml:"tolerance"`
	Nodes      []nodeTable `toml:"node"`
}

// nodeTable is a node as it is written.
type nodeTable struct {
	Name     string `toml:"name"`
	Zone     string `toml:"zone"`
	Capacity any    `toml:"capacity"`
}

// Parse parses a cluster description. path is used only in error messages.
func Parse(path string, raw []byte) (*ClusterDescription, error) {
	defaults := layout.DefaultParams()
	d := document{Replicas: defaults.Replicas, Partitions: defaults.Partitions}
	if err := config.DecodeStrictTOML(raw, &d); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	params, errParams := d.decodeParams()
	nodes, errNodes := d.decodeNodes()
	if err := errors.Join(errParams, errNodes); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &ClusterDescription{Params: params, Nodes: nodes}, nil
}

// decodeParams returns the layout parameters, and all of their faults.
func (d *document) decodeParams() (layout.Params, error) {
	tolerance, err := decodeTolerance(d.Tolerance)
	p := layout.Params{
		Replicas:   d.Replicas,
		MinZones:   d.MinZones,
		MinRegions: d.MinRegions,
		Partitions: d.Partitions,
		Tolerance:  int(tolerance),
	}
	return p, errors.Join(err, p.Validate())
}

// decodeTolerance converts a TOML string or number to a Tolerance.
func decodeTolerance(v any) (Tolerance, error) {
	switch t := v.(type) {
	case nil:
		return 0, nil
	case float64:
		if t >= 0 && t <= 1 {
			if n := math.Round(t * 1e4); math.Abs(n-t*1e4) < 1e-6 {
				return ParseTolerance(strconv.FormatFloat(n/1e4, 'f', 4, 64))
			}
		}
		return ParseTolerance(strconv.FormatFloat(t, 'f', -1, 64))
	}
	return ParseTolerance(fmt.Sprint(v))
}

// decodeNodes returns the nodes, or the faults of the first node that has any.
func (d *document) decodeNodes() ([]Node, error) {
	if len(d.Nodes) == 0 {
		return nil, errors.New("no nodes: add a [[node]] table with name, zone and capacity for each node")
	}

	var nodes []Node
	numbers := map[string]int{} // by name, from 1
	for i, n := range d.Nodes {
		faults := []error{checkLabel("name", n.Name), checkLabel("zone", n.Zone)}
		capacity, err := decodeCapacity(n.Capacity)
		if err != nil {
			faults = append(faults, fmt.Errorf("capacity: %w", err))
		}
		if earlier := numbers[n.Name]; earlier > 0 {
			faults = append(faults, fmt.Errorf("node %d has the same name: names must be unique", earlier))
		}
		if err := errors.Join(faults...); err != nil {
			return nil, fmt.Errorf("node %d (%.40q): %w", i+1, n.Name, err)
		}

		numbers[n.Name] = i + 1
		nodes = append(nodes, Node{Name: n.Name, Zone: n.Zone, Capacity: capacity})
	}
	return nodes, nil
}

// checkLabel checks the name or the zone of a node.
func checkLabel(key, s string) error {
	if s == "" || len(s) > layout.NameMax || strings.TrimSpace(s) != s || strings.ContainsFunc(s, unicode.IsControl) {
		return fmt.Errorf("%s = %.80q: expected a string of 1 to %d bytes without surrounding spaces or control "+
			"characters", key, s, layout.NameMax)
	}
	return nil
}

// decodeCapacity converts a TOML string or number to a capacity in bytes.
func decodeCapacity(v any) (uint64, error) {
	var size config.Size
	switch c := v.(type) {
	case nil:
		return 0, errors.New(`missing: add one, as in capacity = "5T"; 0 is a gateway`)
	case int64:
		size = config.Size(c)
	case float64:
		if c != math.Trunc(c) || math.Abs(c) > layout.CapacityMax {
			return 0, fmt.Errorf("%v: expected a whole number of bytes, at most %v", c,
				config.Size(layout.CapacityMax))
		}
		size = config.Size(c)
	case string:
		var err error
		if size, err = config.ParseSize(c); err != nil {
			return 0, err
		}
	default:
		return 0, fmt.Errorf("%.40s: expected a whole number of bytes, or a string such as \"500G\" or \"1.5T\"",
			fmt.Sprint(v))
	}

	if size < 0 || size > layout.CapacityMax {
		return 0, fmt.Errorf("%d: must be between 0 and %v bytes", int64(size), config.Size(layout.CapacityMax))
	}
	return uint64(size), nil
}
