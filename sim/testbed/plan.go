package testbed

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/sim/check"
	"granary/sim/fault"
)

// Plan is the input of one run of a Campaign. Its text form has one line per fault and request, and may be edited:
//
//	seed 17
//	settings {"shuffle":true}
//	fault 1.2s isolate a1 for 3s
//	op 1.35s a1 put key-0 v7
//	late 0s b1 get key-0
type Plan struct {
	Seed     uint64 // seeds the run itself: network jitter and the nodes' random streams
	Settings Settings
	Faults   []fault.Event
	Ops      []Op // requests during the faults
	Late     []Op // requests after the recovery, all of which must succeed
}

// Op is a planned request. It starts on time, whether or not earlier requests have returned.
type Op struct {
	At    time.Duration // offset from the start of its phase
	Node  string
	Kind  check.OpKind // Get, Put or Delete
	Key   string       // contains no white space
	Value check.ValueID
}

// String formats the request as in a plan.
func (op Op) String() string {
	s := fmt.Sprintf("%v %s %s %s", op.At, op.Node, op.Kind, op.Key)
	if op.Kind == check.Put {
		s += " " + op.Value.String()
	}
	return s
}

// String returns the plan as text, which ParsePlan accepts.
func (p *Plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d\n", p.Seed)
	if p.Settings != (Settings{}) {
		text, _ := json.Marshal(p.Settings) // plain data always marshals
		fmt.Fprintf(&b, "settings %s\n", text)
	}
	for _, e := range p.Faults {
		fmt.Fprintf(&b, "fault %v\n", e)
	}
	for _, op := range p.Ops {
		fmt.Fprintf(&b, "op %v\n", op)
	}
	for _, op := range p.Late {
		fmt.Fprintf(&b, "late %v\n", op)
	}
	return b.String()
}

// ParsePlan parses the text of a plan. Empty lines, and those that begin with #, are skipped. Errors name the line.
func ParsePlan(text string) (*Plan, error) {
	p := &Plan{}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if err := p.parseLine(line); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	return p, nil
}

func (p *Plan) parseLine(line string) (err error) {
	switch word, rest, _ := strings.Cut(line, " "); word {
	case "seed":
		p.Seed, err = strconv.ParseUint(rest, 10, 64)
	case "settings":
		d := json.NewDecoder(strings.NewReader(rest))
		d.DisallowUnknownFields()
		err = d.Decode(&p.Settings)
	case "fault":
		var e fault.Event
		e, err = fault.Parse(rest)
		p.Faults = append(p.Faults, e)
	case "op":
		p.Ops, err = appendParsedOp(p.Ops, rest)
	case "late":
		p.Late, err = appendParsedOp(p.Late, rest)
	default:
		err = fmt.Errorf("a line cannot begin with %q; use seed, settings, fault, op or late", word)
	}
	return err
}

func appendParsedOp(ops []Op, text string) (_ []Op, err error) {
	var op Op
	switch f := strings.Fields(text); {
	case len(f) == 4 && f[2] == "get":
		op = Op{Node: f[1], Kind: check.Get, Key: f[3]}
	case len(f) == 4 && f[2] == "delete":
		op = Op{Node: f[1], Kind: check.Delete, Key: f[3]}
	case len(f) == 5 && f[2] == "put":
		op = Op{Node: f[1], Kind: check.Put, Key: f[3]}
		if op.Value, err = parseValueID(f[4]); err != nil {
			return nil, err
		}
	default:
		return nil, errors.New("want TIME NODE followed by get KEY, put KEY VALUE or delete KEY")
	}
	op.At, err = time.ParseDuration(strings.Fields(text)[0])
	return append(ops, op), err
}

// validate reports the lines of p that cannot run on c.
func (p *Plan) validate(c *Cluster) error {
	var errs []error
	written := map[check.ValueID]bool{0: true}
	for _, op := range slices.Concat(p.Ops, p.Late) {
		switch {
		case op.At < 0 || (op.Kind != check.Get && op.Kind != check.Put && op.Kind != check.Delete):
			errs = append(errs, fmt.Errorf("op %v: want a get, put or delete at time 0 or later", op))
		case c.MachineNamed(op.Node) == nil:
			errs = append(errs, fmt.Errorf("op %v: the topology has no such node", op))
		case op.Kind == check.Put && written[op.Value]:
			errs = append(errs, fmt.Errorf("op %v: each put needs its own value, from v1 on", op))
		}
		written[op.Value] = true
	}
	for _, e := range p.Faults {
		errs = append(errs, e.Validate(c.Net.Model().Topology()))
	}
	return errors.Join(errs...)
}

func (p *Plan) clone() *Plan {
	q := *p
	q.Faults = slices.Clone(p.Faults)
	q.Ops = slices.Clone(p.Ops)
	q.Late = slices.Clone(p.Late)
	return &q
}
