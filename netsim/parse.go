package netsim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// These types mirror the TOML file. Quantities are strings with a unit, so that no floats are parsed. A nil
// pointer means that the key is absent.
type (
	topologyFile struct {
		Name    string     `toml:"name"`
		Between filePath   `toml:"between"`
		Inside  filePath   `toml:"inside"`
		Zone    []fileZone `toml:"zone"`
		Node    []fileNode `toml:"node"`
		Link    []fileLink `toml:"link"`
	}
	filePath struct {
		Delay     *string         `toml:"delay"`
		Jitter    *string         `toml:"jitter"`
		Loss      *string         `toml:"loss"`
		Bandwidth *string         `toml:"bandwidth"`
		Extra     filePercentiles `toml:"extra"`
	}
	// filePercentiles maps keys such as p99 to delays.
	filePercentiles map[string]string
	fileNode        struct {
		Name    string `toml:"name"`
		Zone    string `toml:"zone"`
		Address string `toml:"address"`
	}
	fileLink struct {
		From      string          `toml:"from"`
		To        string          `toml:"to"`
		Both      bool            `toml:"both"`
		Delay     *string         `toml:"delay"`
		Jitter    *string         `toml:"jitter"`
		Loss      *string         `toml:"loss"`
		Bandwidth *string         `toml:"bandwidth"`
		Extra     filePercentiles `toml:"extra"`
	}
)

// ParseTopology parses a topology file that names no trace files. LoadTopology also reads those.
//
// Format: TOML, as described in docs/reference/studies.md. [between] and [inside] set delay, jitter, extra, loss
// and bandwidth, which default to 0 and unlimited. [[zone]] has a name and the settings of a Zone. [[node]] has
// name, zone and address. [[link]] has from, to, both (which also sets the reverse direction), and any path
// settings to override. A zone link inherits its other settings from [between] or [inside], and a node link
// inherits them from its zones, except for bandwidth.
// Quantities are strings such as "50ms", "0.1%" and "200Mbit/s". The units are h, m, s, ms, us and ns; % and
// ppm; and Gbit/s, Mbit/s, kbit/s and bit/s. A rate or a queue may be "unlimited", but not 0.
//
// Errors: ErrTopology. One error lists all invalid values, and all unknown keys with their line numbers.
func ParseTopology(data []byte) (Topology, error) {
	return parseTopology(data, func(string) ([]byte, error) {
		return nil, errors.New("only a topology that is loaded from a file can name a trace")
	})
}

// readFunc returns the content of the named file.
type readFunc func(name string) ([]byte, error)

func parseTopology(data []byte, readTrace readFunc) (Topology, error) {
	if len(data) > FileMax {
		return Topology{}, fmt.Errorf("topology of %d bytes: %w: at most %d", len(data), ErrTopology, FileMax)
	}
	var f topologyFile
	var c topologyValidator
	dec := toml.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	err := dec.Decode(&f)
	if strict := (*toml.StrictMissingError)(nil); errors.As(err, &strict) {
		for _, e := range strict.Errors {
			row, col := e.Position()
			c.addProblem("line %d, column %d: unknown key %q", row, col, strings.Join(e.Key(), "."))
		}
	} else if bad := (*toml.DecodeError)(nil); errors.As(err, &bad) {
		row, col := bad.Position()
		c.addProblem("line %d, column %d: %v", row, col, bad)
		return Topology{}, c.toError(f.Name)
	} else if err != nil {
		return Topology{}, fmt.Errorf("topology: %w: %w", ErrTopology, err)
	}
	t := c.convertTopology(f, readTrace)
	if err := errors.Join(c.toError(f.Name), t.Validate()); err != nil {
		return Topology{}, err
	}
	return t, nil
}

// convertTopology converts a decoded file to a Topology, and records the values that cannot be parsed.
func (v *topologyValidator) convertTopology(f topologyFile, readTrace readFunc) Topology {
	t := Topology{Name: f.Name}
	t.Between = v.overridePath("between", f.Between, Path{})
	t.Inside = v.overridePath("inside", f.Inside, Path{})
	zoneOf := map[string]string{}
	for _, z := range f.Zone {
		t.Zones = append(t.Zones, v.convertZone(z, readTrace))
	}
	for _, n := range f.Node {
		t.Nodes = append(t.Nodes, Node(n))
		zoneOf[n.Name] = n.Zone
	}
	v.convertLinks(&t, f.Link, zoneOf)
	return t
}

// convertLinks adds the file's links to t. It converts zone links first, because node links inherit from
// them.
func (v *topologyValidator) convertLinks(t *Topology, links []fileLink, zoneOf map[string]string) {
	zones := map[[2]string]Path{}
	for _, ofNodes := range []bool{false, true} {
		for _, l := range links {
			if _, is := zoneOf[l.From]; is != ofNodes {
				continue
			}
			for _, ends := range l.directions() {
				from := ends[0]
				to := ends[1]
				base := Path{}
				if ofNodes {
					base = t.zonePath(zones, zoneOf[from], zoneOf[to])
					base.Bandwidth = 0
				} else {
					base = t.zonePath(nil, from, to)
				}
				path := v.overridePath(fmt.Sprintf("link %q to %q", from, to), l.pathSettings(), base)
				t.Links = append(t.Links, Link{From: from, To: to, Path: path})
				if !ofNodes {
					zones[ends] = path
				}
			}
		}
	}
}

// zonePath returns the path between two zones: their explicit link if there is one, otherwise the default.
func (t *Topology) zonePath(links map[[2]string]Path, from, to string) Path {
	if p, ok := links[[2]string{from, to}]; ok {
		return p
	}
	if from == to {
		return t.Inside
	}
	return t.Between
}

func (l fileLink) pathSettings() filePath {
	return filePath{l.Delay, l.Jitter, l.Loss, l.Bandwidth, l.Extra}
}

func (l fileLink) directions() [][2]string {
	if l.Both && l.From != l.To {
		return [][2]string{{l.From, l.To}, {l.To, l.From}}
	}
	return [][2]string{{l.From, l.To}}
}

// overridePath returns base with the settings present in p applied.
func (v *topologyValidator) overridePath(what string, p filePath, base Path) Path {
	readQuantity(v, what+": delay", p.Delay, timeUnits, &base.Delay)
	readQuantity(v, what+": jitter", p.Jitter, timeUnits, &base.Jitter)
	readQuantity(v, what+": loss", p.Loss, lossUnits, &base.Loss)
	readLimit(v, what+": bandwidth", p.Bandwidth, rateUnits, &base.Bandwidth)
	if p.Extra != nil {
		base.Extra = v.convertPercentiles(what+": extra", p.Extra)
	}
	return base
}

// convertPercentiles returns nil for a table that is absent or empty.
func (v *topologyValidator) convertPercentiles(what string, table filePercentiles) *DelayDistribution {
	var percentiles []Percentile
	for _, key := range slices.Sorted(maps.Keys(table)) {
		rank, ok := parseRank(key)
		if !ok {
			v.addProblem("%s: unknown key %q, want a percentile such as p0, p50, p99, p999 or p100", what, key)
			continue
		}
		p, delay := Percentile{Rank: rank}, table[key]
		readQuantity(v, what+": "+key, &delay, timeUnits, &p.Delay)
		percentiles = append(percentiles, p)
	}
	if percentiles == nil {
		return nil
	}
	slices.SortFunc(percentiles, func(a, b Percentile) int { return cmp.Compare(a.Rank, b.Rank) })
	return &DelayDistribution{Percentiles: percentiles}
}

// WithSetting returns a copy of p with one setting (delay, jitter, loss or bandwidth) changed. value has the syntax
// of a topology file. Errors: ErrTopology.
func (p Path) WithSetting(setting, value string) (Path, error) {
	var c topologyValidator
	switch setting {
	case "delay":
		readQuantity(&c, setting, &value, timeUnits, &p.Delay)
	case "jitter":
		readQuantity(&c, setting, &value, timeUnits, &p.Jitter)
	case "loss":
		readQuantity(&c, setting, &value, lossUnits, &p.Loss)
	case "bandwidth":
		if value == noLimit {
			value = "0"
		}
		readQuantity(&c, setting, &value, rateUnits, &p.Bandwidth)
	default:
		c.addProblem("setting %q: want delay, jitter, loss or bandwidth", setting)
	}
	return p, c.toError("")
}

// readQuantity parses s into *to unless s is nil, and records any error in c.
func readQuantity[T ~int64](c *topologyValidator, what string, s *string, units []unit, to *T) {
	if s == nil {
		return
	}
	v, err := parseQuantity(*s, units)
	if err != nil {
		c.addProblem("%s: %v", what, err)
		return
	}
	*to = T(v)
}

// noLimit is the value of a rate or a queue without a limit.
const noLimit = "unlimited"

// readLimit is like readQuantity, for a setting whose zero value means unlimited. An explicit 0 reads like the
// opposite, so it is refused.
func readLimit[T ~int64](c *topologyValidator, what string, s *string, units []unit, to *T) {
	if s != nil && *s == noLimit {
		*to = 0
		return
	}
	known := len(c.problems)
	readQuantity(c, what, s, units, to)
	if s != nil && *to == 0 && len(c.problems) == known {
		c.addProblem("%s: %q, want more than 0, or %q; for an outage, use a schedule or a fault", what, *s, noLimit)
	}
}
