package study

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/store/table"
	"granary/experiments/internal/baseline/quorumstore"
	"granary/experiments/internal/baseline/raftlog"
	"granary/netsim"
	"granary/plots"
	"granary/prod/textfile"
	"granary/sim/fault"
	"granary/sim/sched"
	"granary/sim/testbed"
)

// settings mirrors a study file after the substitution of its variables. docs/reference/studies.md describes the
// fields. Those that have no effect on a run are left out of its identity; see variant.identify.
type settings struct {
	Topology                  string
	Network                   map[string]any
	Warmup, Duration, Timeout duration
	ScheduleStart             *duration `toml:"schedule_start"`
	Faults                    []string
	Clients                   []clientGroup
	Seeds                     int            `json:"-"`
	Expect                    string         `json:"-"`
	Systems                   []system       `json:"-"`
	Sweep                     map[string]any `json:"-"`
	Figure                    []plots.Figure `json:"-"`
}

type duration struct{ time.Duration }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *duration) UnmarshalText(text []byte) (err error) {
	if d.Duration, err = time.ParseDuration(string(text)); err != nil || d.Duration < 0 {
		return fmt.Errorf(`%q is not a duration such as "30s" or "1.5m"`, text)
	}
	return nil
}

// system is an entry of [[systems]].
type system struct {
	Name              string `json:"-"`
	Type              string
	Nodes             []string
	Replicas          int
	Consistency, Code string
	Gateways, Mutants []string
	Environment       []string
	R, W              int
	Reads, Leader     string
	Expect            string `json:"-"`
	// Program is the key of the system's binary in Options.Programs. It is empty for a store of the testbed.
	Program string `toml:"-"`
}

// speaksS3 reports whether the system is a program of its own, and not a store of the testbed.
func (sys system) speaksS3() bool {
	return sys.Type == granary || sys.Type == garage || sys.Type == minio
}

// findStore returns the function that opens a store of the testbed, or nil if there is none of the system's type. The
// system must have its defaults.
func (sys system) findStore(stores map[string]testbed.OpenFunc) testbed.OpenFunc {
	switch sys.Type {
	case raft:
		return raftlog.Options{Reads: raftlog.ReadMode(sys.Reads), Leader: slices.Index(sys.Nodes, sys.Leader)}.Open
	case quorum:
		return quorumstore.Open(sys.R, sys.W)
	}
	return stores[sys.Type]
}

// The built-in types of systems.
const (
	granary = "granary"
	raft    = "raft"
	quorum  = "quorum"
	garage  = "garage"
	minio   = "minio"
)

// earlierBuild is the key in Options.Programs of a second binary of granary, and the name of the system that runs it.
const earlierBuild = "before"

// systemSettings lists the settings of each built-in type, besides name, type, nodes and expect.
var systemSettings = map[string][]string{
	granary: {"replicas", "consistency", "code", "gateways", "mutants", "environment"},
	raft:    {"reads", "leader"},
	quorum:  {"r", "w"},
	garage:  {"replicas", "consistency", "gateways"},
	minio:   nil,
}

// variant is one system under one combination of the swept values. It runs once for each seed.
type variant struct {
	settings
	System system
	// Inputs holds the topology and the traces, by absolute path.
	Inputs map[string][]byte

	values []string // of the variables
	// ignores is set for each variable that does not apply to the system, and repeats if an earlier variant therefore
	// has the same runs.
	ignores, repeats []bool
	digest           [32]byte // of the exported fields

	topologyName string          // a preset, or a key of Inputs
	network      netsim.Topology // with the bystanders
	topology     netsim.Topology // with only the system's nodes
	bystanders   []string        // the nodes that do not run the system
	plan         []fault.Event
	open         testbed.OpenFunc // nil for a system that speaks S3
	runs         []*run           // those that have finished, ordered by seed
}

func (v *variant) nodeIndex(name string) int {
	return slices.IndexFunc(v.topology.Nodes, func(n netsim.Node) bool { return n.Name == name })
}

// readInput reads a file on which the runs depend.
func (v *variant) readInput(path string) (data []byte, err error) {
	if v.Inputs[path] == nil {
		v.Inputs[path], err = textfile.ReadList(path)
	}
	return v.Inputs[path], err
}

// study is a valid study file.
type study struct {
	*document
	Options
	dir       string // the absolute path of the file's directory
	variables []variable
	variants  []*variant // ordered by the values of the variables, and then by system
	warnings  []string
}

// warn adds a sentence to the report and to the output, once.
func (s *study) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(s.warnings, text) {
		s.warnings = append(s.warnings, text)
	}
}

// load reads a study file, and checks every variant that o selects. The error lists all problems with their lines.
func load(file string, o Options) (s *study, err error) {
	s = &study{document: &document{name: file}, Options: o}
	if s.text, err = textfile.Read(file, textfile.DocumentMax); err != nil {
		return nil, err
	}
	if s.dir, err = filepath.Abs(filepath.Dir(file)); err != nil {
		return nil, err
	}
	var top map[string]any
	if !s.decode(s.text, &top) {
		return nil, s.joinProblems()
	}
	s.indexValues()
	sweep, _ := top["sweep"].(map[string]any)
	s.variables = s.readSweep(sweep)
	if len(s.problems) == 0 {
		s.addVariants(map[string]any{}, nil)
	}
	if len(s.problems) == 0 {
		s.compareVariants()
		s.checkComparison()
	}
	return s, s.joinProblems()
}

// addVariants adds the variants for all combinations of the variables that have no value yet. labels are the values
// of the others, as text.
func (s *study) addVariants(values map[string]any, labels []string) {
	if len(labels) < len(s.variables) {
		next := s.variables[len(labels)]
		for _, value := range next.values {
			values[next.name] = value
			s.addVariants(values, append(slices.Clone(labels), formatValue(value)))
		}
		return
	}

	known := len(s.problems)
	text := s.substitute(values)
	file := settings{Seeds: 5, Warmup: duration{5 * time.Second}, Timeout: duration{30 * time.Second}}
	if len(s.problems) > known || !s.decode(text, &file) {
		return
	}
	file.Seeds = cmp.Or(s.Seeds, file.Seeds)
	s.require(file.Seeds > 0, "seeds", "seeds must be at least 1")
	s.require(file.Duration.Duration > 0, "duration", `the study needs a duration, such as duration = "30s"`)
	s.require(file.Timeout.Duration > 0, "timeout", "timeout must be positive")
	s.require(len(file.Clients) > 0, "clients", "the study needs at least one table [[clients]]")
	s.checkExpectation(file.Expect, "expect")
	if problems := (&plots.Spec{Figures: file.Figure}).ListProblems(); len(file.Figure) > 0 {
		s.require(problems == nil, "figure", "%s", strings.Join(problems, "; "))
	}

	for path, system := range s.selectSystems(file.Systems) {
		v := &variant{settings: file, System: system, Inputs: map[string][]byte{}, values: labels}
		if s.loadTopology(v) && s.checkSystem(v, path) {
			s.checkFaults(v)
			s.checkClients(v)
			s.variants = append(s.variants, v)
		}
	}
}

func (s *study) checkExpectation(value, path string) {
	s.require(slices.Contains([]string{"", linearizable, readAfterWrite, notLinearizable, anything}, value), path,
		"expect must be %q, %q, %q or %q", linearizable, readAfterWrite, notLinearizable, anything)
}

// selectSystems yields the systems to run, with their paths in the file. The path is empty for a system that only the
// options name.
func (s *study) selectSystems(listed []system) iter.Seq2[string, system] {
	var names []string
	for i := range listed {
		name := cmp.Or(listed[i].Name, listed[i].Type)
		s.require(!slices.Contains(names, name), joinPath("systems", i), "two systems have the name %q", name)
		listed[i].Name, names = name, append(names, name)
	}
	selected := s.Systems
	if len(selected) == 0 {
		selected = slices.Clone(names)
		if len(listed) == 0 {
			selected = []string{granary}
		}
		for _, name := range slices.Sorted(maps.Keys(s.Stores)) {
			if !slices.ContainsFunc(listed, func(other system) bool { return other.Type == name }) {
				selected = append(selected, name)
			}
		}
	}
	return func(yield func(string, system) bool) {
		for n, name := range selected {
			path, next := "", system{Name: name, Type: name}
			if i := slices.Index(names, name); i >= 0 {
				path, next = joinPath("systems", i), listed[i]
			}
			if slices.Contains(selected[:n], name) {
				continue
			}
			for _, build := range s.listBuilds(next) {
				if !yield(path, build) {
					return
				}
			}
		}
	}
}

// listBuilds returns a system, followed by its twin for the earlier build of granary if the options name one.
func (s *study) listBuilds(sys system) []system {
	if sys.speaksS3() {
		sys.Program = sys.Type
	}
	if sys.Type != granary || s.Programs[earlierBuild] == "" {
		return []system{sys}
	}
	s.require(s.Real, "", "an earlier build runs only as real processes; add -real")
	twin := sys
	twin.Name, twin.Program = strings.TrimPrefix(sys.Name+"-"+earlierBuild, granary+"-"), earlierBuild
	return []system{sys, twin}
}

// checkSystem checks the system of a variant and fills in its defaults. It reports whether the system can run.
func (s *study) checkSystem(v *variant, path string) bool {
	sys, known := &v.System, len(s.problems)
	allowed, isBuiltIn := systemSettings[sys.Type]
	types := slices.Sorted(maps.Keys(s.Stores))
	isOwn := s.Stores[sys.Type] != nil
	if !s.require(isBuiltIn != isOwn, path+".type", "%q must be exactly one of the types %s", sys.Type,
		strings.Join(append([]string{granary, raft, quorum, garage, minio}, types...), ", ")) {
		return false
	}
	for _, key := range slices.Concat(systemSettings[granary], systemSettings[raft], systemSettings[quorum]) {
		isSet := s.lines[path+"."+key] > 0
		s.require(!isSet || slices.Contains(allowed, key), path+"."+key, "%s has no setting %s", sys.Type, key)
	}
	for key, value := range map[string]int{"replicas": sys.Replicas, "r": sys.R, "w": sys.W} {
		isSet := s.lines[path+"."+key] > 0
		s.require(!isSet || value != 0, path+"."+key, "%s must be at least 1; omit it for the default", key)
	}
	s.checkExpectation(sys.Expect, path+".expect")
	s.require(s.Real || !sys.speaksS3() || sys.Type == granary, path,
		"%s runs only as real processes; add -real, or choose others with -systems", sys.Type)

	s.restrictNodes(v, path+".nodes")
	nodes := len(v.topology.Nodes)
	switch sys.Type {
	case raft:
		s.checkRaft(v, path)
	case quorum:
		sys.R, sys.W = cmp.Or(sys.R, nodes/2+1), cmp.Or(sys.W, nodes/2+1)
		s.require(min(sys.R, sys.W) > 0 && max(sys.R, sys.W) <= nodes, path+".r", "r and w must be 1 to %d", nodes)
	case granary, garage:
		params, err := layout.Params{Replicas: cmp.Or(sys.Replicas, 3)}.WithCode(sys.Code)
		s.accept(err, path+".code")
		s.require(sys.Replicas == 0 || sys.Replicas == params.Replicas, path+".replicas",
			"the code %s has %d replicas; omit this setting", sys.Code, params.Replicas)
		sys.Replicas = params.Replicas
		if params.Data == 0 {
			sys.Code = ""
		}
		most := min(nodes-len(sys.Gateways), layout.ReplicasMax)
		s.require(1 <= sys.Replicas && sys.Replicas <= most, path+".replicas",
			"%s has %d replicas, but its nodes allow only 1 to %d", sys.Name, sys.Replicas, most)
		if sys.Consistency != "" { // otherwise the bucket keeps the default of its store
			_, err = table.ParseConsistency(sys.Consistency)
			s.accept(err, path+".consistency")
		}
		s.checkNodeNames(v, sys.Gateways, path+".gateways")
		s.require(len(sys.Mutants) == 0 || (sched.MutantsBuilt && !s.Real), path+".mutants",
			"mutants need the simulator, in a build with mutants; see sim/mutants/README.md")
		for _, entry := range sys.Environment {
			s.require(s.Real && strings.Index(entry, "=") > 0, path+".environment",
				"environment needs real processes, and entries of the form NAME=value")
		}
	}
	if v.open = sys.findStore(s.Stores); s.Real {
		s.checkRealSystem(v, path)
	}
	return len(s.problems) == known
}

// checkRaft checks the settings of the Raft baseline, and fills in its defaults and its members.
func (s *study) checkRaft(v *variant, path string) {
	sys := &v.System
	sys.Nodes = nil
	for _, n := range v.topology.Nodes {
		sys.Nodes, sys.Leader = append(sys.Nodes, n.Name), cmp.Or(sys.Leader, n.Name)
	}
	s.checkNodeNames(v, []string{sys.Leader}, path+".leader")
	modes := []raftlog.ReadMode{raftlog.IndexReads, raftlog.LeaseReads, raftlog.LocalReads}
	sys.Reads = cmp.Or(sys.Reads, string(raftlog.IndexReads))
	s.require(slices.Contains(modes, raftlog.ReadMode(sys.Reads)), path+".reads", "reads must be one of %q", modes)
}

func (s *study) checkNodeNames(v *variant, names []string, path string) {
	for i, name := range names {
		s.require(v.nodeIndex(name) >= 0, path, "%s has no node %q", v.System.Name, name)
		s.require(!slices.Contains(names[:i], name), path, "the node %q is listed twice", name)
	}
}

// studyFaults are the kinds of faults that a study may have. The operator steps of campaigns are missing, because they
// need features that a study leaves off, such as garbage collection and multiple disks.
var studyFaults = slices.Concat(fault.Kinds(), fault.Extras(), fault.Hangs())

// checkFaults parses the plan of a variant, and checks that its system and the mode can carry it out.
func (s *study) checkFaults(v *variant) {
	for i, line := range v.Faults {
		path := joinPath("faults", i)
		e, err := fault.Parse(line)
		if !s.accept(err, path) || !s.accept(e.Validate(v.topology), path) {
			continue
		}
		k := slices.IndexFunc(studyFaults, func(info fault.KindInfo) bool { return info.Kind == e.Kind })
		if !s.require(k >= 0 && !e.Aimed, path, "%q is available only in campaigns", line) {
			continue
		}
		s.require(!studyFaults[k].NeedsExtension || v.System.Type == granary, path,
			"%s applies only to granary, not to %s", e.Kind, v.System.Name)
		if s.Real {
			s.checkRealFault(v, e, path)
		}
		s.require(e.At < v.Duration.Duration, path, "the fault begins after the study's duration of %v", v.Duration)
		s.require(e.Kind != fault.LayoutChange || (e.For > 0 && e.At+e.For < v.Duration.Duration), path,
			"a layout change is applied when it ends, so it must end before the study does")
		v.plan = append(v.plan, e)
	}
}

// baselineSizeMax is the size of the largest value for the baselines, which send a value in a single message.
const baselineSizeMax = rpc.MessageMax - 64<<10
