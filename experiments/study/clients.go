package study

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The operations of clients.
const (
	get         = "get"
	put         = "put"
	remove      = "delete"
	listObjects = "list"
	listBuckets = "list-buckets"
	head        = "head"
	ping        = "ping"
)

var (
	// keyOperations concern a single key, and so are part of the history that the checkers examine.
	keyOperations   = []string{get, put, remove}
	mixOperations   = []string{get, put, remove, listObjects, listBuckets}
	operations      = append(slices.Clone(mixOperations), head, ping)
	traceOperations = []string{get, put, remove, head}
)

// The kinds of content, other than random bytes that differ for each put.
const (
	repeated  = "repeated"
	goSources = "go-sources"
)

// clientGroup is an entry of [[clients]].
type clientGroup struct {
	Name, Prefix       string
	At                 []string
	Rate               float64
	Arrivals           string
	Concurrency, Count int
	Pause              duration
	Mix                map[string]int
	Keys               int
	Zipf               float64
	Size               any // one size, or a list
	Content            string
	Trace              string
	Ping               string
	ByNode             bool `toml:"by_node" json:"-"`

	sizes   []int
	lines   []traceLine
	trace   []request
	prefill []request // the writes that create the keys before the clients start
}

// Limits on groups of clients. A value begins with the number of its request, so it has a minimum size.
const (
	sizeMin = 8
	sizeMax = 1 << 30
	keysMax = 1_000_000
)

// plainName matches the names of groups, which must need no escaping in file names.
var plainName = regexp.MustCompile(`^[A-Za-z0-9][\w.-]*$`)

// checkClients checks the groups of clients of a variant, and fills in their defaults.
func (s *study) checkClients(v *variant) {
	v.Clients = slices.Clone(v.Clients)
	for i := range v.Clients {
		g, path := &v.Clients[i], joinPath("clients", i)
		g.Name = cmp.Or(g.Name, "clients")
		g.Prefix = cmp.Or(g.Prefix, g.Name)
		s.require(plainName.MatchString(g.Name) && plainName.MatchString(g.Prefix), path+".name",
			"the name and the prefix may have only letters, digits, -, _ and dots")
		s.require(!slices.ContainsFunc(v.Clients[:i], func(other clientGroup) bool { return other.Name == g.Name }),
			path+".name", "two groups of clients have the name %q", g.Name)
		s.checkNodeNames(v, g.At, path+".at")
		if len(g.At) == 0 {
			for _, n := range v.topology.Nodes {
				g.At = append(g.At, n.Name)
			}
		}
		if g.Trace != "" {
			s.accept(s.readTrace(v, g), path+".trace")
		}
	}

	for i := range v.Clients {
		g, path := &v.Clients[i], joinPath("clients", i)
		s.checkRequests(v, g, path)
		if g.Count > 0 && slices.ContainsFunc(v.Clients[:i], func(earlier clientGroup) bool {
			return earlier.Count > 0 && earlier.Prefix == g.Prefix && earlier.Mix[put] > 0
		}) {
			g.prefill = nil // the earlier group creates the keys
		}
		s.require(v.open == nil || g.Mix[listObjects]+g.Mix[listBuckets] == 0, path+".mix",
			"%s has no listings", v.System.Name)
		isBaseline := v.System.Type == raft || v.System.Type == quorum
		s.require(!isBaseline || slices.Max(append(g.sizes, 0)) <= baselineSizeMax, path+".size",
			"%s stores values of at most %d bytes", v.System.Name, baselineSizeMax)
	}
}

// checkRequests checks the settings that determine the requests of a group, and their times.
func (s *study) checkRequests(v *variant, g *clientGroup, path string) {
	closedLoop, values := []string{"concurrency", "pause", "count"}, []string{"mix", "keys", "zipf", "size", "content"}
	var unused []string
	switch {
	case g.Trace != "":
		unused = slices.Concat(closedLoop, values, []string{"rate", "ping"})
		s.require(g.Arrivals != "poisson", path+".arrivals", `the arrivals of a trace can only be made "regular"`)
		s.scheduleTrace(v, g)
	case g.Ping != "":
		unused = slices.Concat(closedLoop, values)
		s.checkPings(v, g, path)
	case g.Rate != 0:
		unused = closedLoop
		fallthrough
	default:
		s.checkGenerator(g, path)
	}
	for _, key := range unused {
		s.require(s.lines[path+"."+key] == 0, path+"."+key,
			"%s has no effect here: a group has either a rate, a concurrency, a trace, or pings at a rate", key)
	}
	s.require(slices.Contains([]string{"", "poisson", "regular"}, g.Arrivals), path+".arrivals",
		`arrivals must be "poisson" or "regular"`)
}

const rateMax = 1e6

// checkPings checks a group that pings a node, which need not belong to the system.
func (s *study) checkPings(v *variant, g *clientGroup, path string) {
	s.require(0 < g.Rate && g.Rate <= rateMax, path+".rate", "pings need a rate of up to a million per second")
	if !s.require(v.nodeIndex(g.Ping) >= 0 || slices.Contains(v.bystanders, g.Ping), path+".ping",
		"the topology has no node %q", g.Ping) {
		return
	}
	for _, node := range g.At {
		s.require(v.nodeIndex(node) < 0 || v.network.CanDial(node, g.Ping), path+".ping",
			"%s is behind NAT, so %s cannot ping it", g.Ping, node)
	}
}

// checkGenerator checks a group whose requests are drawn at random.
func (s *study) checkGenerator(g *clientGroup, path string) {
	s.require((0 < g.Rate && g.Rate <= rateMax) || (g.Rate == 0 && g.Concurrency > 0), path+".rate",
		"the clients need a rate of up to a million requests per second, a positive concurrency, or a trace")
	s.require(g.Count >= 0, path+".count", "count must not be negative")
	total := 0
	for operation, percent := range g.Mix {
		s.require(slices.Contains(mixOperations, operation) && percent >= 0, path+".mix",
			"mix gives the percentages of %v, not %s = %d", mixOperations, operation, percent)
		total += percent
	}
	s.require(total == 100, path+".mix", "the clients need a mix that adds up to 100, such as { get = 90, put = 10 }")
	s.require(slices.Contains([]string{"", "random", repeated, goSources}, g.Content), path+".content",
		`content must be "random", %q or %q`, repeated, goSources)
	s.require(g.Keys == 0 || !g.hasFixedContent(), path+".content",
		"the checkers cannot tell equal values apart, so this content needs keys = 0")
	s.require(g.Keys > 0 || g.Mix[get]+g.Mix[remove] == 0, path+".keys", "to get or delete, the clients need keys")
	s.require(g.Zipf == 0 || (g.Zipf > 0 && g.Keys > 0), path+".zipf", "zipf must be positive, and needs keys")

	sizes, isList := g.Size.([]any)
	if !isList {
		sizes = []any{cmp.Or[any](g.Size, "1KiB")}
	}
	for _, value := range sizes {
		size, err := parseSize(formatValue(value))
		s.accept(err, path+".size")
		s.require(err != nil || size >= sizeMin, path+".size", "a value must have at least %d bytes", sizeMin)
		g.sizes = append(g.sizes, size)
	}
	isValid := s.require(len(sizes) > 0, path+".size", "the list of sizes is empty") &&
		s.require(0 <= g.Keys && g.Keys <= keysMax, path+".keys", "keys must be 0 to %d", keysMax)
	if isValid && g.Mix[put] < 100 {
		for key := range g.Keys {
			g.prefill = append(g.prefill, g.newRequest(put, key+1, g.sizes[key%len(g.sizes)]))
		}
	}
}

// hasFixedContent reports whether all puts of a size send the same bytes.
func (g *clientGroup) hasFixedContent() bool { return g.Content == repeated || g.Content == goSources }

func (g *clientGroup) newRequest(operation string, key any, size int) request {
	return request{Clients: g.Name, Operation: operation, Key: fmt.Sprint(g.Prefix, "/", key), Size: size}
}

var sizeUnits = map[string]float64{"": 1, "B": 1, "kB": 1e3, "MB": 1e6, "KiB": 1 << 10, "MiB": 1 << 20}

// parseSize parses a number of bytes, such as "1000" or "1.5MiB".
func parseSize(text string) (int, error) {
	number, unit := splitQuantity(text)
	if _, err := strconv.ParseFloat(text, 64); err == nil { // it may have an exponent
		number, unit = text, ""
	}
	value, err := strconv.ParseFloat(number, 64)
	if value *= sizeUnits[unit]; err != nil || sizeUnits[unit] == 0 || !(0 <= value && value <= sizeMax) {
		return 0, fmt.Errorf(`%q is not a size of up to 1 GiB, such as 1000, "30kB", "4KiB" or "1.5MiB"`, text)
	}
	return int(math.Round(value)), nil
}

// splitQuantity splits a text such as "0.5%" into its number and its unit.
func splitQuantity(text string) (number, unit string) {
	unit = strings.TrimLeft(text, "0123456789.")
	return strings.TrimSuffix(text, unit), strings.TrimSpace(unit)
}
