package clusterfile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/pelletier/go-toml/v2"

	"granary/core/layout"
	"granary/core/rt"
	"granary/prod/internal/config"
	"granary/prod/textfile"
)

const (
	// fileMax is the maximum size of a description file.
	fileMax textfile.Limit = 16 << 20
	// errorsMax is the maximum number of errors reported per file.
	errorsMax = 50
)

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

// Parse parses a cluster description. path is used only in error messages.
//
// Errors: all errors in the file, joined, up to a limit.
func Parse(path string, raw []byte) (*ClusterDescription, error) {
	p := &parser{path: path, errs: map[position]string{}}
	values := map[string]any{}
	if err := toml.Unmarshal(raw, &values); err != nil {
		at := position{1, 1}
		if where, ok := errors.AsType[*toml.DecodeError](err); ok {
			at.line, at.column = where.Position()
		}
		p.addError(at, "invalid TOML: %s%s", strings.TrimPrefix(err.Error(), "toml: "),
			textfile.SyntaxHint(raw, at.line))
		return nil, p.joinErrors()
	}

	p.keys = keyPositions(raw)
	f := &ClusterDescription{Params: layout.DefaultParams()}
	p.parseParams(values, &f.Params)
	p.parseNodes(values, f)
	p.checkUnknownKeys()
	return f, p.joinErrors()
}

// position is a 1-based line and column in a file.
type position struct{ line, column int }

// parser accumulates the errors in one file.
type parser struct {
	path    string
	keys    map[string]position // by dotted name; nodes are numbered: node.0.zone
	errs    map[position]string
	omitted int
}

func (p *parser) addError(at position, format string, args ...any) {
	if _, ok := p.errs[at]; !ok && len(p.errs) == errorsMax {
		p.omitted++
		return
	}
	text := fmt.Sprintf("%s:%d:%d: %s", p.path, at.line, at.column, fmt.Sprintf(format, args...))
	if before, ok := p.errs[at]; ok {
		text = before + "\n" + text
	}
	p.errs[at] = text
}

// joinErrors returns all errors, joined in file order.
func (p *parser) joinErrors() error {
	var lines []error
	sorted := slices.SortedFunc(maps.Keys(p.errs), func(a, b position) int {
		return cmp.Or(cmp.Compare(a.line, b.line), cmp.Compare(a.column, b.column))
	})
	for _, at := range sorted {
		lines = append(lines, errors.New(p.errs[at]))
	}
	if p.omitted > 0 {
		lines = append(lines, fmt.Errorf("%s: and %d more", p.path, p.omitted))
	}
	return errors.Join(lines...)
}

// positionOf returns the position of a key or, if the key is absent, of its innermost enclosing table.
func (p *parser) positionOf(name string) position {
	for name != "" {
		if at, ok := p.keys[name]; ok {
			return at
		}
		name = name[:max(strings.LastIndexByte(name, '.'), 0)]
	}
	return position{1, 1}
}

// fileKeys and nodeKeys are the valid keys at the top level and in a node table.
var (
	fileKeys = []string{"replicas", "min_zones", "min_regions", "partitions", "tolerance", "node"}
	nodeKeys = []string{"name", "zone", "capacity"}
)

// checkUnknownKeys records an error for each unknown key.
func (p *parser) checkUnknownKeys() {
	for _, name := range slices.Sorted(maps.Keys(p.keys)) {
		parts := strings.Split(name, ".")
		known := slices.Contains(fileKeys, parts[0])
		list := fileKeys
		if parts[0] == "node" {
			switch list = nodeKeys; len(parts) {
			case 2:
				_, err := strconv.Atoi(parts[1])
				known = err == nil
			case 3:
				known = slices.Contains(nodeKeys, parts[2])
			}
		}

		if !known {
			p.addError(p.keys[name], "%s: unknown key; valid keys are %s", parts[len(parts)-1],
				strings.Join(list, ", "))
		}
	}
}

func (p *parser) parseParams(values map[string]any, out *layout.Params) {
	for _, k := range []struct {
		name     string
		to       *int
		min, max int
		what     string
	}{
		{"replicas", &out.Replicas, 1, layout.ReplicasMax, "replicas of each partition"},
		{"min_zones", &out.MinZones, 0, layout.ReplicasMax, "minimum zones per partition, or 0 for as many as " +
			"possible"},
		{"min_regions", &out.MinRegions, 0, layout.ReplicasMax, "minimum regions per partition, or 0 for no " +
			"constraint"},
		{"partitions", &out.Partitions, 1, layout.PartitionsMax, "a power of two, at least 12 per node"},
	} {
		v, ok := values[k.name]
		if !ok {
			continue
		}
		n, isInt := v.(int64)
		if !isInt || n < int64(k.min) || n > int64(k.max) {
			p.addError(p.positionOf(k.name), "%s = %.40s: expected an integer from %d to %d: %s", k.name,
				fmt.Sprint(v), k.min, k.max, k.what)
			continue
		}
		*k.to = int(n)
	}

	if v, ok := values["tolerance"]; ok {
		t, err := decodeTolerance(v)
		if err != nil {
			p.addError(p.positionOf("tolerance"), "%v", err)
		}
		out.Tolerance = int(t)
	}

	if n := out.Partitions; n&(n-1) != 0 {
		p.addError(p.positionOf("partitions"), "partitions = %d: must be a power of two, such as %d or %d", n,
			floorPowerOfTwo(n), 2*floorPowerOfTwo(n))
	}
	if out.MinRegions > out.Replicas {
		p.addError(p.positionOf("min_regions"), "min_regions = %d: must not exceed replicas (%d)", out.MinRegions,
			out.Replicas)
	}
	if out.MinZones > out.Replicas {
		p.addError(p.positionOf("min_zones"), "min_zones = %d: must not exceed replicas (%d); use 0 for as many "+
			"zones as possible", out.MinZones, out.Replicas)
	}
}

// floorPowerOfTwo returns the largest power of two that does not exceed n.
func floorPowerOfTwo(n int) int { return 1 << (bits.Len(uint(n)) - 1) }

// decodeTolerance converts a TOML string or number to a Tolerance.
func decodeTolerance(v any) (Tolerance, error) {
	switch t := v.(type) {
	case string:
		return ParseTolerance(t)
	case int64:
		return ParseTolerance(strconv.FormatInt(t, 10))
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

func (p *parser) parseNodes(values map[string]any, f *ClusterDescription) {
	list, ok := values["node"].([]any)
	if _, any := values["node"]; !ok && any {
		p.addError(p.positionOf("node"), "node: expected one [[node]] table per node")
		return
	}
	if len(list) == 0 {
		p.addError(position{1, 1}, "no nodes: add a [[node]] table with name, zone and capacity for each node")
	}

	first := map[string]int{}
	for i, v := range list {
		where := fmt.Sprintf("node.%d", i)
		table, ok := v.(map[string]any)
		if !ok {
			p.addError(p.positionOf(where), "node %d: expected a table with name, zone and capacity", i+1)
			continue
		}
		n := p.parseNode(where, i, table)
		if before, twice := first[n.Name]; twice && n.Name != "" {
			p.addError(p.positionOf(where+".name"), "name = %q: already used by the node at line %d: names must "+
				"be unique", n.Name, p.positionOf(fmt.Sprintf("node.%d", before)).line)
		}
		first[n.Name] = i
		f.Nodes = append(f.Nodes, n)
	}
}

func (p *parser) parseNode(where string, i int, table map[string]any) (n Node) {
	what := fmt.Sprintf("node %d", i+1)
	if name, ok := table["name"].(string); ok && name != "" {
		what = fmt.Sprintf("node %.40q", name)
	}

	text := func(key, remedy string) string {
		v, ok := table[key]
		s, isText := v.(string)
		switch {
		case !ok:
			p.addError(p.positionOf(where), "%s has no %s: %s", what, key, remedy)
		case !isText || s == "" || len(s) > layout.NameMax || strings.TrimSpace(s) != s ||
			strings.ContainsFunc(s, unicode.IsControl):
			p.addError(p.positionOf(where+"."+key), "%s: %s = %.80q: expected a string of 1 to %d bytes without "+
				"surrounding spaces or control characters", what, key, fmt.Sprint(v), layout.NameMax)
		}
		return s
	}

	n.Name = text("name", `add one, as in name = "celeri"`)
	n.Zone = text("zone", `add its failure domain, as in zone = "neptune"`)
	v, ok := table["capacity"]
	if !ok {
		p.addError(p.positionOf(where), `%s has no capacity: add one, as in capacity = "5T"; 0 is a gateway`, what)
		return n
	}

	capacity, err := decodeCapacity(v)
	if err != nil {
		p.addError(p.positionOf(where+".capacity"), "%s: capacity: %v", what, err)
	}
	n.Capacity = capacity
	return n
}

// decodeCapacity converts a TOML string or number to a capacity in bytes.
func decodeCapacity(v any) (uint64, error) {
	var size config.Size
	switch c := v.(type) {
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
