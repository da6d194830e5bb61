package campaign

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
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
	"granary/sim/internal/workload"
	"granary/sim/internal/workload/items"
	"granary/sim/internal/workload/messages"
	"granary/sim/model/generator"
	"granary/sim/world"
)

// Plan is the complete, serializable input of a simulation. Each part is drawn from its own random stream, so
// removing one line does not affect the others.
type Plan struct {
	File    string   // file the plan was read from, if any; not serialized
	Flags   string   // command-line flags that regenerate the plan from its seed; not serialized
	Seed    uint64   // seeds the run itself: network jitter and the nodes' random streams
	Mutants []string // mutants (deliberate protocol bugs) to enable
	Config  Config
	Faults  []fault.Event
	Ops     []workload.Op // operations of the object clients
	Late    []workload.Op // operations after healing, all of which must succeed
	Items   []items.Step  // operations of the K2V clients
	// Versions are operations on a separate versioned bucket. If there are any, versioning is enabled on the
	// main bucket too.
	Versions []workload.Op
	// Expiring are operations on a third bucket with lifecycle rules. That bucket is versioned if the others
	// are.
	Expiring []workload.Op
	// Archive are operations on a second bucket of a plan with erasure coding.
	Archive []workload.Op
	// Mail are the steps of mail clients. A plan with Config.Mail has no other clients.
	Mail []messages.Step
	// Steps are the requests of the model topic, whose plans have no other clients.
	Steps []generator.Step
	// LedgerSteps are the steps of the ledger topic, whose plans have no other clients or faults.
	LedgerSteps []LedgerStep
}

// Config describes the cluster and its environment.
type Config struct {
	Zones int      `json:"zones"`
	Nodes []string `json:"nodes"` // for example "a1": the first node of zone a
	// Replicas is the number of replicas if there is no erasure code; 0 means three.
	Replicas int `json:"replicas,omitempty"`
	// Gateways are the nodes that store no data in the first layout.
	Gateways       []string      `json:"gateways,omitempty"`
	Delay          time.Duration `json:"delay"` // one-way latency between zones
	Jitter         time.Duration `json:"jitter"`
	IntraZoneDelay time.Duration `json:"inside"` // one-way latency within a zone
	// Homes has one entry per zone, or none if all zones have unlimited bandwidth and open ports.
	Homes []Home `json:"homes,omitempty"`
	// LinkChanges make the connections of some homes bad while the clients run. They are sorted by time.
	LinkChanges []LinkChange `json:"linkchanges,omitempty"`
	// UploadMbit and DownloadMbit are the bandwidth limits of every node, in Mbit/s; 0 means none.
	UploadMbit   int `json:"uploadlimit,omitempty"`
	DownloadMbit int `json:"downloadlimit,omitempty"`

	// Focused marks a plan of swarm testing; see Options.Swarm. It has K2V pollers only if it has K2V steps.
	Focused bool `json:"focused,omitempty"`
	// Topic is the value of Options.Focus with which the plan was drawn. Only some topics use it.
	Topic string `json:"topic,omitempty"`
	// Credentials is not empty in plans of the identity topic, which have no other clients.
	Credentials []Credential `json:"credentials,omitempty"`
	// Household is the zero value except in plans of the household and sessions topics, which have no other clients.
	Household Household `json:"household,omitzero"`
	// Rollback is the zero value except in plans of the rollback topic, which have no other clients.
	Rollback Rollback `json:"rollback,omitzero"`
	// Ledger is the zero value outside the ledger topic.
	Ledger Ledger `json:"ledger,omitzero"`
	// ItemUpdates is 0 outside the retries topic; see items.Config.Updates.
	ItemUpdates int `json:"itemupdates,omitempty"`
	// Span is the time after which temporary faults heal even if clients are still waiting; 0 means that they
	// heal when all clients have finished.
	Span time.Duration `json:"span,omitempty"`
	// ClientTimeout is the time after which S3 clients abandon a request while faults are injected; 0 means 30 s.
	ClientTimeout time.Duration `json:"timeout,omitempty"`
	// SafetyOnly ends a focused run right after healing, without the checks of convergence and liveness.
	SafetyOnly bool `json:"safetyonly,omitempty"`

	Shuffle          bool          `json:"shuffle,omitempty"`
	Yield            int           `json:"yield,omitempty"` // see sched.Options.YieldPerMille
	Buggify          bool          `json:"buggify,omitempty"`
	CommitLatency    time.Duration `json:"commit,omitempty"` // latency of a metadata store commit
	SSD              bool          `json:"ssd,omitempty"`    // disks have the latency of an SSD
	NoSync           bool          `json:"nosync,omitempty"` // disk syncs have no effect
	Compress         bool          `json:"compress,omitempty"`
	EncodeSelf       bool          `json:"encodeself,omitempty"`
	PauseAntiEntropy bool          `json:"resting,omitempty"` // anti-entropy is paused until all faults are healed
	// minimum age of a tombstone before it is collected; 0 means a minute
	GCAge time.Duration `json:"keep,omitempty"`
	// per mille of requests that get no reset when their node is killed
	Silent int           `json:"silent,omitempty"`
	Settle time.Duration `json:"settle,omitempty"` // time from healing to verification; 0 means a minute
	// the bucket's consistency level; empty means the default
	Level check.ConsistencyLevel `json:"level,omitempty"`
	Mail  bool                   `json:"mail,omitempty"` // every node has a mail server
	// ClockStart bounds the value at which a node's monotonic clock starts.
	ClockStart time.Duration `json:"clockstart,omitempty"`
	// StartTime bounds the random startup delay of a node.
	StartTime time.Duration `json:"starttime,omitempty"`
	// Scan sizes the work of listings; the zero value selects the limits of production.
	Scan table.ScanLimits `json:"scan,omitzero"`
	// SlowNode, if not empty, is a node of the model topic whose commits take SlowCommit longer while clients run.
	SlowNode   string        `json:"slownode,omitempty"`
	SlowCommit time.Duration `json:"slowcommit,omitempty"`
	// LateCalls is the zero value outside the model topic.
	LateCalls LateCalls `json:"latecalls,omitzero"`
	// ReferenceDelayMax bounds the random time that a replica takes to add a reference to a stored block, while the
	// clients of the model topic run. It makes the copy of a few blocks last as long as that of thousands.
	ReferenceDelayMax time.Duration `json:"referencedelaymax,omitempty"`
	// SharedTick makes the periodic tasks of a node run together, as in production; see sched.Options.Tick.
	SharedTick bool `json:"sharedtick,omitempty"`
	// TinyLimits lowers the batch, page and message limits of the nodes; see sched.Options.
	TinyLimits bool `json:"tinylimits,omitempty"`
	// WatchDisks runs the watchdog of the disks even if none hangs; see world.Options.
	WatchDisks bool `json:"watchdisks,omitempty"`
	// Webhook sends the event notifications of all buckets to two webhooks.
	Webhook bool `json:"webhook,omitempty"`
	// Replication replicates all buckets to an external store.
	Replication bool `json:"replication,omitempty"`
	// Erasure is the zero value unless the plan uses erasure coding.
	Erasure Erasure `json:"erasure,omitzero"`
	// AddressChange, if not empty, gives all nodes other addresses at once, after the main phases.
	AddressChange AddressChange `json:"addresschange,omitempty"`
	// BrokenLinks ends the plan with a broken link and a stopped node; see simulation.checkBrokenLinks.
	BrokenLinks bool `json:"brokenlinks,omitempty"`
	// Disaster is the zero value unless the plan ends with the loss of an arbitrary subset of the nodes.
	Disaster Disaster `json:"disaster,omitzero"`
	// SmallDisks is the zero value unless the nodes run out of space.
	SmallDisks SmallDisks `json:"smalldisks,omitzero"`
	// Operators is the zero value unless the plan's operator steps need a particular cluster.
	Operators Operators `json:"operators,omitzero"`
	// MailFaults is the rate of faults in the requests of mail servers; see messages.Config.
	MailFaults int `json:"mailfaults,omitempty"`
	// MailRepeats is the rate at which a proxy repeats the requests of mail servers; see messages.Config.
	MailRepeats int `json:"mailrepeats,omitempty"`
	// MailSlowCommits is set in mail plans with congestion; see messages.Config.SlowCommits.
	MailSlowCommits bool `json:"mailslowcommits,omitempty"`
	// MailFormat2 and MailUpgradeAt say whether and when the account reaches mail format 2; see messages.Config.
	MailFormat2   bool          `json:"mailformat2,omitempty"`
	MailUpgradeAt time.Duration `json:"mailupgradeat,omitempty"`
	// Victims are the nodes that may lose data or fail permanently. While they are still down, the late
	// operations and a first verification are sent to the other nodes.
	Victims []string `json:"victims,omitempty"`
}

// buildTopology returns the network topology of the cluster.
func (c *Config) buildTopology() (netsim.Topology, error) {
	between := netsim.Path{Delay: c.Delay, Jitter: c.Jitter}
	if c.Zones < 1 || c.Zones > 26 {
		return netsim.Topology{}, fmt.Errorf("%d zones, want 1 to 26", c.Zones)
	}
	t := netsim.UniformTopology("drawn", c.Zones, 0, between, netsim.Path{Delay: c.IntraZoneDelay})
	for _, name := range c.Nodes {
		if len(name) < 2 {
			return t, fmt.Errorf("node %q, want a name such as a1", name)
		}
		t.Nodes = append(t.Nodes, netsim.Node{Name: name, Zone: name[:1]})
	}
	if err := c.applyHomes(&t); err != nil {
		return t, err
	}
	return t, t.Validate()
}

// worldOptions returns the options for building the plan's simulated cluster.
func (p *Plan) worldOptions(o Options) (world.Options, error) {
	c := &p.Config
	t, err := c.buildTopology()
	w := world.DefaultOptions(p.Seed, t)
	w.Sched.Shuffle = c.Shuffle
	w.Sched.YieldPerMille = c.Yield
	w.Sched.Buggify = c.Buggify
	w.Sched.Mutants = p.Mutants
	w.Sched.Log = o.Log
	w.Sched.Window = o.Window
	w.Sched.Sites = []string{"mail early checkpoint", "session use recorded early"}
	if c.Erasure.isEnabled() || c.Topic == modelTopic { // their small blocks give most objects several
		w.Sched.Sites = append(w.Sched.Sites, "block: every block waits for a batch")
	}
	w.Sched.TinyLimits = c.TinyLimits
	w.Net.Observe = o.Observe
	w.Replicas = cmp.Or(c.Replicas, w.Replicas)
	w.CommitLatency = c.CommitLatency
	w.NoSync = c.NoSync
	w.Compress = c.Compress
	w.EncodeSelf = c.EncodeSelf
	w.PauseAntiEntropy = c.PauseAntiEntropy
	w.Gateways = c.Gateways
	w.GC = table.GCConfig{
		WriteMax: cmp.Or(c.GCAge, time.Minute),
		ReadMax:  downloadDurationMax,
		Interval: gcInterval,
	}
	w.PingInterval, w.Scan = pingInterval, c.Scan
	if c.SharedTick {
		w.Sched.Tick, w.PingInterval = time.Second, 0 // both as in production
	}
	w.Sched.ClockStartMax, w.StartTimeMax = c.ClockStart, c.StartTime
	if len(p.Expiring) > 0 {
		w.LifecycleDay = shortDay
	}
	if c.Topic == ledgerTopic && !c.Ledger.Place {
		w.LifecycleDay = ledgerDay
	}
	w.WatchDisks = c.WatchDisks || c.Topic == hangTopic
	c.Erasure.applyTo(&w)
	p.applyModelTo(&w)
	c.Operators.applyTo(&w)
	c.SmallDisks.applyTo(&w)
	if c.SSD {
		w.Disk = disk.SSDTiming()
	}
	var upErr, downErr error
	w.UploadLimit, upErr = constantLimit(c.UploadMbit)
	w.DownloadLimit, downErr = constantLimit(c.DownloadMbit)
	return w, errors.Join(err, upErr, downErr)
}

// nonVictimIndexes returns the indexes of the nodes that are not victims.
func (c *Config) nonVictimIndexes() (at []int) {
	for i, name := range c.Nodes {
		if !slices.Contains(c.Victims, name) {
			at = append(at, i)
		}
	}
	return at
}

// pingInterval is the longest ping interval that rpc.Config allows. Pings dominate the cost of simulating an
// idle cluster.
const pingInterval = 1500 * time.Millisecond

const (
	// gcInterval is the mean interval between garbage collection passes.
	gcInterval = 8 * time.Second
	// downloadDurationMax is the maximum duration of a download.
	downloadDurationMax = 30 * time.Second
)

// planHeader is the first line of every plan file.
const planHeader = "granary simulation 1"

// Write serializes the plan as text, with one line per fault and operation, in the format that [ReadPlan]
// parses.
func (p *Plan) Write(w io.Writer) error {
	b := bufio.NewWriter(w)
	fmt.Fprintf(b, "%s\nseed %d\n", planHeader, p.Seed)
	for _, m := range p.Mutants {
		fmt.Fprintf(b, "mutant %s\n", m)
	}
	line := func(word string, v any) {
		text, err := json.Marshal(v)
		if err != nil {
			panic(err) // plain data always marshals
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
	for _, op := range p.Archive {
		line("archive", op)
	}
	for _, s := range p.Mail {
		line("mail", s)
	}
	for _, s := range p.Steps {
		line("step", s)
	}
	for _, s := range p.LedgerSteps {
		line("ledger", s)
	}
	for _, s := range p.Items {
		fmt.Fprintf(b, "item %d %d %v\n", s.Client, s.Number, s.Pause)
	}
	return b.Flush()
}

// String returns the plan as text.
func (p *Plan) String() string {
	var b strings.Builder
	p.Write(&b) // writing to memory cannot fail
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
			if s != planHeader {
				return nil, fmt.Errorf("line %d: a plan begins with %q, this with %q", i+1, planHeader, s)
			}
			headed = true
			continue
		}
		word, rest, _ := strings.Cut(s, " ")
		if err := p.parseLine(word, rest); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	if !headed {
		return nil, fmt.Errorf("no plan: the line %q is missing", planHeader)
	}
	if t := p.Config.Topic; t != "" && !slices.Contains(Topics(), t) {
		return nil, fmt.Errorf("unknown topic %q, want one of %v", t, Topics())
	}
	_, err := p.Config.buildTopology()
	return p, err
}

func (p *Plan) parseLine(word, rest string) (err error) {
	switch word {
	case "seed":
		p.Seed, err = strconv.ParseUint(rest, 10, 64)
	case "mutant":
		p.Mutants = append(p.Mutants, rest)
	case "config":
		err = decodeStrict(rest, &p.Config)
	case "fault":
		var e fault.Event
		e, err = fault.Parse(rest)
		p.Faults = append(p.Faults, e)
	case "op", "late", "version", "expiring", "archive":
		var op workload.Op
		err = decodeStrict(rest, &op)
		list := map[string]*[]workload.Op{
			"op":       &p.Ops,
			"late":     &p.Late,
			"version":  &p.Versions,
			"expiring": &p.Expiring,
			"archive":  &p.Archive,
		}[word]
		*list = append(*list, op)
	case "mail":
		var s messages.Step
		err = decodeStrict(rest, &s)
		p.Mail = append(p.Mail, s)
	case "step":
		var s generator.Step
		err = decodeStrict(rest, &s)
		p.Steps = append(p.Steps, s)
	case "ledger":
		var s LedgerStep
		err = decodeStrict(rest, &s)
		p.LedgerSteps = append(p.LedgerSteps, s)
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

// decodeStrict parses JSON and rejects unknown fields.
func decodeStrict(text string, into any) error {
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// newWorkloadPlan wraps operations in a workload plan, deriving the number of clients from their client IDs.
func newWorkloadPlan(ops []workload.Op) workload.Plan {
	plan := workload.Plan{Ops: ops}
	for _, op := range ops {
		plan.Clients = max(plan.Clients, op.Client+1)
	}
	return plan
}

// clone returns a copy of the plan whose operation, fault and node lists can be modified without affecting p.
func (p *Plan) clone() *Plan {
	q := *p
	q.Config.SmallDisks.Steps = slices.Clone(p.Config.SmallDisks.Steps)
	q.Faults = slices.Clone(p.Faults)
	q.Ops = slices.Clone(p.Ops)
	q.Late = slices.Clone(p.Late)
	q.Versions = slices.Clone(p.Versions)
	q.Expiring = slices.Clone(p.Expiring)
	q.Mail = slices.Clone(p.Mail)
	q.Items, q.Config.Nodes = slices.Clone(p.Items), slices.Clone(p.Config.Nodes)
	q.Config.Victims, q.Config.Gateways = slices.Clone(p.Config.Victims), slices.Clone(p.Config.Gateways)
	q.Config.Homes, q.Steps = slices.Clone(p.Config.Homes), slices.Clone(p.Steps)
	q.Archive, q.Config.Erasure.Changes = slices.Clone(p.Archive), slices.Clone(p.Config.Erasure.Changes)
	q.LedgerSteps = slices.Clone(p.LedgerSteps)
	return &q
}
