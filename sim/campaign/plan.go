package campaign

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/disk"
	"granary/sim/fault"
	"granary/sim/workload"
	"granary/sim/workload/items"
	"granary/sim/workload/messages"
	"granary/sim/world"
)

// Plan is a simulation as data: everything that was drawn. Every part has its own random stream, so that
// removing a line does not change the others.
type Plan struct {
	File    string   // file that the plan was read from, if any; not written
	Flags   string   // flags of the command that draws it from its seed; not written
	Seed    uint64   // seed of the run itself: the network's jitter, the nodes' streams
	Mutants []string // protocol steps to break
	Config  Config
	Faults  []fault.Event
	Ops     []workload.Op // operations of the object clients
	Late    []workload.Op // operations after the healing; all of them must succeed
	Items   []items.Step  // operations of the K2V clients
	// Versions are operations in a bucket of their own that keeps versions. If there are some, the other
	// bucket keeps versions, too.
	Versions []workload.Op
	// Expiring are operations in a third bucket, which has lifecycle rules. It keeps versions if the others
	// do.
	Expiring []workload.Op
	// Mail are the steps of mail clients. A plan with Config.Mail has no other clients.
	Mail []messages.Step
}

// Config describes the cluster and its environment.
type Config struct {
	Zones int      `json:"zones"`
	Nodes []string `json:"nodes"` // for example "a1": the first node of zone a
	// Gateways are nodes that store nothing in the first layout.
	Gateways []string      `json:"gateways,omitempty"`
	Delay    time.Duration `json:"delay"` // one way, between zones
	Jitter   time.Duration `json:"jitter"`
	Inside   time.Duration `json:"inside"` // one way, in a zone

	Shuffle    bool          `json:"shuffle,omitempty"`
	Yield      int           `json:"yield,omitempty"` // per mille
	Buggify    bool          `json:"buggify,omitempty"`
	Commit     time.Duration `json:"commit,omitempty"` // of a node's store
	SSD        bool          `json:"ssd,omitempty"`    // disks have the latency of an SSD
	NoSync     bool          `json:"nosync,omitempty"` // syncs of the disks have no effect
	Compress   bool          `json:"compress,omitempty"`
	EncodeSelf bool          `json:"encodeself,omitempty"`
	Resting    bool          `json:"resting,omitempty"` // anti-entropy is off until all is healed
	Keep       time.Duration `json:"keep,omitempty"`    // least age of closed timestamps; 0: a minute
	Silent     int           `json:"silent,omitempty"`  // per mille of requests without a reset after a kill
	Settle     time.Duration `json:"settle,omitempty"`  // from the healing to the verification; 0: a minute
	Level      check.Level   `json:"level,omitempty"`   // of the bucket; empty: read-after-write
	Mail       bool          `json:"mail,omitempty"`    // every node has a mail server
	// ClockStart bounds the value at which a node's monotonic clock starts.
	ClockStart time.Duration `json:"clockstart,omitempty"`
	// StartTime bounds how long the start of a node takes.
	StartTime time.Duration `json:"starttime,omitempty"`
	// Webhook sends the event notifications of all buckets to a webhook.
	Webhook bool `json:"webhook,omitempty"`
	// MailFaults is the rate of faults in the requests of mail servers; see messages.Config.
	MailFaults int `json:"mailfaults,omitempty"`
	// Victims are the nodes that may lose data, or fail for good. Late operations go to the other nodes, and
	// so does a first verification while the victims are still gone.
	Victims []string `json:"victims,omitempty"`
}

// topology returns the network of the cluster.
func (c *Config) topology() (netsim.Topology, error) {
	between := netsim.Path{Delay: c.Delay, Jitter: c.Jitter}
	if c.Zones < 1 || c.Zones > 26 {
		return netsim.Topology{}, fmt.Errorf("%d zones, want 1 to 26", c.Zones)
	}
	t := netsim.Regular("drawn", c.Zones, 0, between, netsim.Path{Delay: c.Inside})
	for _, name := range c.Nodes {
		if len(name) < 2 {
			return t, fmt.Errorf("node %q, want one as a1", name)
		}
		t.Nodes = append(t.Nodes, netsim.Node{Name: name, Zone: name[:1]})
	}
	return t, t.Validate()
}

// world returns the options of the cluster.
func (p *Plan) world(o Options) (world.Options, error) {
	c := &p.Config
	t, err := c.topology()
	w := world.Default(p.Seed, t)
	w.Sched.Shuffle, w.Sched.YieldPerMille, w.Sched.Buggify = c.Shuffle, c.Yield, c.Buggify
	w.Sched.Mutants, w.Sched.Log, w.Sched.Window = p.Mutants, o.Log, o.Window
	w.Sched.Sites = []string{"mail early checkpoint"}
	w.Net.Observe = o.Observe
	w.Commit, w.NoSync, w.Compress, w.EncodeSelf = c.Commit, c.NoSync, c.Compress, c.EncodeSelf
	w.Resting, w.Gateways, w.GC = c.Resting, c.Gateways, table.GC{
		WriteMax: cmp.Or(c.Keep, time.Minute), ReadMax: readMax, Every: gcEvery}
	w.PingEvery = pingEvery
	w.Sched.ClockStartMax, w.StartTimeMax = c.ClockStart, c.StartTime
	if len(p.Expiring) > 0 {
		w.LifecycleDay = shortDay
	}
	if c.SSD {
		w.Disk = disk.SSD()
	}
	return w, err
}

// core returns the indexes of the nodes that are not victims.
func (c *Config) core() (at []int) {
	for i, name := range c.Nodes {
		if !slices.Contains(c.Victims, name) {
			at = append(at, i)
		}
	}
	return at
}

// pingEvery is the time between pings: the longest that rpc.Config allows, since an idle cluster does little
// else.
const pingEvery = 1500 * time.Millisecond

const (
	// gcEvery is the mean time between two passes of garbage collection.
	gcEvery = 8 * time.Second
	// readMax is the longest time of a download.
	readMax = 30 * time.Second
)

// planHead is the first line of every plan.
const planHead = "granary simulation 1"

// Write writes the plan as text: a line for every fault and operation, which [ReadPlan] reads.
func (p *Plan) Write(w io.Writer) error {
	b := bufio.NewWriter(w)
	fmt.Fprintf(b, "%s\nseed %d\n", planHead, p.Seed)
	for _, m := range p.Mutants {
		fmt.Fprintf(b, "mutant %s\n", m)
	}
	line := func(word string, v any) {
		text, err := json.Marshal(v)
		if err != nil {
			panic(err) // plain data
		}
		fmt.Fprintf(b, "%s %s\n", word, text)
	}
	line("config", p.Config)
	for _, e := range p.Faults {
		fmt.Fprintf(b, "fault %v\n", e)
	}
	for _, op := range p.Ops {
		line("op", op)
	}
	for _, op := range p.Late {
		line("late", op)
	}
	for _, op := range p.Versions {
		line("version", op)
	}
	for _, op := range p.Expiring {
		line("expiring", op)
	}
	for _, s := range p.Mail {
		line("mail", s)
	}
	for _, s := range p.Items {
		fmt.Fprintf(b, "item %d %d %v\n", s.Client, s.Number, s.Pause)
	}
	return b.Flush()
}

// String returns the plan as text.
func (p *Plan) String() string {
	var b strings.Builder
	p.Write(&b) // to memory
	return b.String()
}

// ReadPlan reads a plan. Empty lines, and those that begin with #, are skipped. Errors name the line.
func ReadPlan(text []byte) (*Plan, error) {
	p := &Plan{}
	headed := false
	for i, line := range bytes.Split(text, []byte("\n")) {
		s := strings.TrimSpace(string(line))
		if s == "" || s[0] == '#' {
			continue
		}
		if !headed {
			if s != planHead {
				return nil, fmt.Errorf("line %d: a plan begins with %q, this with %q", i+1, planHead, s)
			}
			headed = true
			continue
		}
		word, rest, _ := strings.Cut(s, " ")
		if err := p.read(word, rest); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	if !headed {
		return nil, fmt.Errorf("no plan: the line %q is missing", planHead)
	}
	_, err := p.Config.topology()
	return p, err
}

func (p *Plan) read(word, rest string) (err error) {
	switch word {
	case "seed":
		p.Seed, err = strconv.ParseUint(rest, 10, 64)
	case "mutant":
		p.Mutants = append(p.Mutants, rest)
	case "config":
		err = strict(rest, &p.Config)
	case "fault":
		var e fault.Event
		e, err = fault.Parse(rest)
		p.Faults = append(p.Faults, e)
	case "op", "late", "version", "expiring":
		var op workload.Op
		err = strict(rest, &op)
		list := map[string]*[]workload.Op{"op": &p.Ops, "late": &p.Late, "version": &p.Versions,
			"expiring": &p.Expiring}[word]
		*list = append(*list, op)
	case "mail":
		var s messages.Step
		err = strict(rest, &s)
		p.Mail = append(p.Mail, s)
	case "item":
		var s items.Step
		var pause string
		if _, err = fmt.Sscan(rest, &s.Client, &s.Number, &pause); err == nil {
			s.Pause, err = time.ParseDuration(pause)
		}
		p.Items = append(p.Items, s)
	default:
		err = fmt.Errorf("there is no %q in a plan", word)
	}
	return err
}

// strict parses JSON and refuses unknown fields.
func strict(text string, into any) error {
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// objects returns the plan of the object clients, with dense client ids.
func objects(ops []workload.Op) workload.Plan {
	plan := workload.Plan{Ops: ops}
	for _, op := range ops {
		plan.Clients = max(plan.Clients, op.Client+1)
	}
	return plan
}

// clone returns a copy that shares no list.
func (p *Plan) clone() *Plan {
	q := *p
	q.Faults, q.Ops, q.Late = slices.Clone(p.Faults), slices.Clone(p.Ops), slices.Clone(p.Late)
	q.Versions, q.Expiring, q.Mail = slices.Clone(p.Versions), slices.Clone(p.Expiring), slices.Clone(p.Mail)
	q.Items, q.Config.Nodes = slices.Clone(p.Items), slices.Clone(p.Config.Nodes)
	q.Config.Victims, q.Config.Gateways = slices.Clone(p.Config.Victims), slices.Clone(p.Config.Gateways)
	return &q
}
