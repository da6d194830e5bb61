package campaign

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/lib/job"
	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/wire"
	"granary/sim/world"
)

const (
	// spaceTopic is the topic in which an owner frees a full cluster by the advice of the status, and spaceStream is
	// its random stream.
	spaceTopic  = "space"
	spaceStream = 71

	// Blocks, the reserve and the disks are scaled down, so that a hundred objects fill a node.
	spaceBlockSize  = 64 << 10
	spacePartitions = 32
	spaceReserve    = 600_000
	// ampleDiskSize is the size of the disks that the owner buys. One holds all data of a plan several times.
	ampleDiskSize = 60_000_000
	sparesPerZone = 4

	// An inline object is stored in a row, and the others in blocks.
	inlineObjectSize = 30_000
	largeObjectSize  = 60_000
)

// spaceBuckets are the buckets of the space topic. Only the first can have a quota.
var spaceBuckets = []string{"filler-a", "filler-b", "filler-c"}

// spaceRareStates lists the rare states that the fixed seeds of the space topic must reach.
var spaceRareStates = []string{"a full node migrated without its blocks", "a full node caught up without its blocks",
	"a full replica skipped its copy", "the source of a copy was full", "a former replica kept a block",
	"only a former replica had a block", "a block was read from a former replica", "a quota refused an upload",
	"the owner chose to " + remedyDelete, "the owner chose to " + remedyAddDisk, "the owner chose to " + remedyAddNode,
	"the owner chose to " + remedyReplace, "the owner chose to " + remedyRaise, "the owner replaced a dead node",
	"a metadata disk was nearly full", "the owner discarded a refused layout",
	"a rebuilt node waited for a node without room"}

// SpaceStep is something that happens to a cluster of the space topic before its owner looks at the status. A step that
// does not apply to the current state does nothing.
type SpaceStep struct {
	Kind string `json:"kind"` // see spaceRun.runStep
	Node string `json:"node,omitempty"`
	// Size is the bytes to upload, or the size of a disk or a quota. Inline is the percentage of inline objects.
	Size   int64         `json:"size,omitempty"`
	Inline int           `json:"inline,omitempty"`
	Pause  time.Duration `json:"pause,omitempty"` // after the step
}

// drawSpace fills in a plan of the space topic.
func (p *Plan) drawSpace(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(spaceStream)
	c.drawNodes(stream(1), false)
	c.drawSimulatorSettings(stream(2))
	c.NoSync = false
	c.PauseAntiEntropy = false
	c.Buggify = false
	c.TinyLimits = r.IntN(4) == 0
	c.Replicas, c.GCAge = pick(r, []int{1, 3, 3}), 10*time.Second
	c.Zones = c.Replicas

	members := c.Replicas + pick(r, []int{0, 0, 0, 1})
	c.Nodes, c.Gateways = nodeNames(members+sparesPerZone*c.Zones, c.Zones), nil
	d := &c.SmallDisks
	d.Disks = map[string]world.DiskSize{}
	d.Capacities = map[string]uint64{}
	d.Spares = c.Nodes[members:]
	for _, name := range c.Nodes[:members] {
		d.drawDisk(r, name)
	}
	for _, name := range d.Spares {
		d.Disks[name] = world.DiskSize{Blocks: ampleDiskSize + spaceReserve, Reserve: spaceReserve}
		d.Capacities[name] = ampleDiskSize
	}

	d.drawSteps(r, c.Nodes[:members], c.Replicas)
	if r.IntN(4) > 0 {
		d.Preferences = shuffledRemedies(r)
	}
	for i, step := range d.Steps {
		if step.Kind == "move" && r.IntN(3) == 0 {
			d.Steps[i].Kind = "move-and-hang"
		}
	}
}

// drawDisk gives a node a small disk. Its capacity is the default, or a lower limit, or more than it has room for, as
// when a file system has a quota or other files.
func (d *SmallDisks) drawDisk(r *rand.Rand, name string) {
	room := pick(r, []int64{1_000_000, 2_000_000, 2_000_000, 3_000_000, 6_000_000})
	size := world.DiskSize{Blocks: room + spaceReserve, Reserve: spaceReserve}
	if r.IntN(6) == 0 {
		size.Metadata = room/2 + spaceReserve
	}
	d.Disks[name], d.Capacities[name] = size, uint64(room*pick(r, []int64{100, 100, 100, 70, 300})/100)
}

// drawSteps draws uploads that fill the cluster, and the events around them. At most one node is absent.
func (d *SmallDisks) drawSteps(r *rand.Rand, members []string, replicas int) {
	inline := pick(r, []int{0, 0, 30, 70, 100})
	add := func(kind, node string, size int64) {
		d.Steps = append(d.Steps, SpaceStep{
			Kind:   kind,
			Node:   node,
			Size:   size,
			Inline: inline,
			Pause:  pick(r, []time.Duration{time.Second, 10 * time.Second, 40 * time.Second}),
		})
	}
	victim := members[len(members)-1-r.IntN(max(1, len(members)-1))] // World needs its first machine to survive
	drained := pick(r, members)
	drains := r.IntN(4) == 0

	if drains {
		add("add-disk", drained, 1_000_000+spaceReserve)
	}
	if r.IntN(4) == 0 {
		add("quota", "", 100_000+r.Int64N(500_000))
	}
	if replicas > 1 && r.IntN(3) == 0 {
		add("stop", victim, 0)
		add("upload", "", 1_500_000)
		add("start-behind", victim, 0)
	}
	add("upload", "", 6_000_000)
	before := len(d.Steps)

	if drains {
		add("drain", drained, 0)
	}
	if replicas > 1 && r.IntN(3) > 0 {
		add(pick(r, []string{"stop", "destroy", "destroy", "rebuild", "rebuild"}), victim, 0)
	} else if len(members) > 1 && r.IntN(2) == 0 {
		add("stop", victim, 0)
	}
	if r.IntN(3) > 0 {
		// A node that joins now has less room than its capacity suggests.
		changed := pick(r, members)
		kind := pick(r, []string{"resize", "join", "move", "move"})
		if kind != "resize" {
			name := d.Spares[slices.IndexFunc(d.Spares, func(s string) bool { return s[0] == changed[0] })]
			d.drawDisk(r, name)
			d.Capacities[name] = 8_000_000
		}
		add(kind, changed, int64(d.Capacities[changed])*pick(r, []int64{90, 110})/100)
	}
	add("upload", "", 500_000)

	late := d.Steps[before:]
	r.Shuffle(len(late), func(i, j int) { late[i], late[j] = late[j], late[i] })
}

// spaceRun is the state of a plan of the space topic. Its methods run the simulation, so no task may call them.
type spaceRun struct {
	*simulation
	random        *rand.Rand
	keys          map[string]identity.Key // by bucket
	objects       []*spaceObject          // every upload that may have left an object
	destruction   *world.DestructionWatcher
	dead          *world.Machine
	extendedZones []string // the zones in which the owner has joined a machine since the last layout
	// behind is a node that fetches no missed blocks before the next uploads have ended, as if they were many.
	behind *world.Machine
	// warnedAbout lists the nodes that checkMetadataWarnings has checked.
	warnedAbout []*world.Machine
}

// spaceObject is an uploaded object. It has an ETag only while it must exist.
type spaceObject struct {
	world.HeldVersion
	size int64
}

func (o *spaceObject) target() string { return "/" + o.Bucket + "/" + o.Key }

// runSpace runs a plan of the space topic.
func (sim *simulation) runSpace() (err error) {
	sr := &spaceRun{simulation: sim, random: sim.w.Sched.Rand("owner"), keys: map[string]identity.Key{}}
	for _, name := range spaceBuckets {
		if sr.keys[name], err = sim.w.MakeBucket(name); err != nil {
			return fmt.Errorf("make a bucket: %w", err)
		}
	}
	sr.destruction = sim.w.WatchDestruction(sr.heldVersions)
	sr.destruction.CopiesMin = sim.plan.Config.Replicas
	defer func() { sim.Violations = append(sr.destruction.Violations, sim.Violations...) }()

	for _, step := range sim.plan.Config.SmallDisks.Steps {
		sim.w.Env.Info("space step", "step", step)
		if err := errors.Join(sr.runStep(step), sim.w.Sched.Run(step.Pause)); err != nil {
			return fmt.Errorf("%s: %w", step.Kind, err)
		}
	}
	sr.resumeResync()
	if err := sr.followAdvice(); err != nil || len(sim.Violations) > 0 {
		return err
	}

	// The stores are examined first, because reads would repair them.
	if sim.Violations, err = sim.w.AwaitReplicas(sr.heldVersions); err != nil {
		return err
	}
	return errors.Join(sr.readBack(1, true), sr.checkPlanCountsSmallObjects())
}

func (sr *spaceRun) heldVersions() (held []world.HeldVersion) {
	for _, o := range sr.objects {
		if o.ETag != "" {
			held = append(held, o.HeldVersion)
		}
	}
	return held
}

func (sr *spaceRun) runStep(step SpaceStep) error {
	switch step.Kind {
	case "upload":
		defer sr.resumeResync()
		return sr.uploadUntilRefused(step.Size, step.Inline)
	case "quota":
		return sr.w.WithBucket(spaceBuckets[0], func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			_, err := s.SetQuota(ctx, b, func(q *bucket.Quota) { q.Bytes = step.Size })
			return err
		})
	}

	m := sr.findMachine(step.Node)
	switch {
	case m == nil:
		return fmt.Errorf("there is no node %q", step.Node)
	case step.Kind == "start-behind":
		sr.w.BootIfDown(m)
		if err := sr.w.Sched.RunUntil(time.Minute, func() bool { return !m.Down() }); err != nil {
			return err
		}
		sr.behind = m
		m.Node.Jobs().Find(repair.ResyncJob).Pause()
		return nil
	case m.Down():
		return nil
	case slices.Contains([]string{"join", "move", "move-and-hang"}, step.Kind) && sr.lacksVoters():
		return nil // no new node would be admitted
	}
	return sr.runStepOn(m, step)
}

// lacksVoters reports whether a plan's absent node leaves too few for a majority, which happens if there are only two.
func (sr *spaceRun) lacksVoters() bool {
	return len(sr.w.Machines) == 2 && slices.ContainsFunc(sr.w.Machines, (*world.Machine).Down)
}

// runStepOn runs a step that concerns a running machine.
func (sr *spaceRun) runStepOn(m *world.Machine, step SpaceStep) error {
	switch step.Kind {
	case "add-disk":
		sr.w.AddDisk(m, step.Size)
		return sr.w.Sched.Run(reconnectTime)
	case "drain":
		if len(m.Disks()) > 1 {
			sr.w.DrainDisk(m)
		}
		return sr.w.Sched.Run(reconnectTime)
	case "stop":
		sr.w.Crash(m)
	case "destroy":
		sr.dead = m
		sr.w.Destroy(m)
	case "rebuild":
		sr.w.Crash(m)
		sr.w.LoseStore(m)
		if err := sr.w.Sched.Run(restartTime); err != nil {
			return err
		}
		sr.w.Boot(m)
		return sr.w.Do(phaseTimeout, func(ctx context.Context) error { return sr.w.Rejoin(ctx, m) })
	case "resize":
		sr.stageCapacity(m, step.Size)
		if !sr.applyLayout() {
			runCommand(sr, admin.StageRevert, layoutapi.RevertRequest{})
		}
	case "join", "move":
		if _, err := sr.w.JoinSpare(m.Zone); err != nil {
			return err
		}
		if step.Kind == "move" {
			sr.stageRemoval(m)
		}
		sr.applyLayout()
	case "move-and-hang":
		return sr.moveAndHang(m)
	default:
		return errors.New("there is no such kind of step")
	}
	return nil
}

// moveAndHang replaces a machine, and lets the disk of its successor hang before any block has been handed over.
func (sr *spaceRun) moveAndHang(m *world.Machine) error {
	successor, err := sr.w.JoinSpare(m.Zone)
	if err != nil {
		return err
	}
	var removals []*job.Job
	for _, i := range sr.runningNodes() {
		j := sr.w.Machines[i].Node.Jobs().Find(repair.BlockGCJob)
		j.Pause()
		removals = append(removals, j)
	}
	sr.stageRemoval(m)
	sr.applyLayout()
	if err := sr.w.Sched.Run(time.Minute); err != nil {
		return err
	}

	successor.Disk.Hung = true
	defer func() { successor.Disk.Hung = false }()
	for _, j := range removals {
		j.Resume()
	}
	return sr.w.Sched.Run(time.Minute)
}

func (sr *spaceRun) resumeResync() {
	if sr.behind != nil && !sr.behind.Down() {
		sr.behind.Node.Jobs().Find(repair.ResyncJob).Resume()
	}
}

// findMachine returns the machine with a name or a node ID, or nil.
func (sr *spaceRun) findMachine(name string) *world.Machine {
	for _, m := range sr.w.Machines {
		if m.Name == name || m.ID.String() == name {
			return m
		}
	}
	return nil
}

// anyRunning returns the index of a random machine that is up.
func (sr *spaceRun) anyRunning() int {
	order := sr.random.Perm(len(sr.w.Machines))
	return order[max(0, slices.IndexFunc(order, func(i int) bool { return !sr.w.Machines[i].Down() }))]
}

// send sends a request for an object through any node. The response has the status 0 if the connection failed.
func (sr *spaceRun) send(o *spaceObject, req wire.Request) (resp *wire.Response, body []byte, err error) {
	sr.Ops++
	err = sr.w.Do(phaseTimeout, func(context.Context) error {
		var failed error
		resp, body, failed = sr.w.S3Client(sr.keys[o.Bucket], time.Minute).Fetch(sr.anyRunning(), req)
		if failed != nil {
			resp, body = &wire.Response{}, []byte(failed.Error())
		}
		return nil
	})
	return resp, body, err
}

// upload writes a new object, and reports whether that has succeeded.
func (sr *spaceRun) upload(bucketName string, size int64) (ok bool, err error) {
	o := &spaceObject{world.HeldVersion{Bucket: bucketName, Key: fmt.Sprint(sr.Ops)}, size}
	resp, body, err := sr.send(o, world.RandomUpload(o.target(), size))
	if err != nil {
		return false, err
	}
	sr.w.Env.Sometimes("a quota refused an upload", bytes.Contains(body, []byte("Quota")))
	sr.objects = append(sr.objects, o)
	if resp.Status != http.StatusOK {
		sr.w.Env.Info("an upload failed", "size", size, "status", resp.Status, "body", string(body))
		return false, nil
	}
	o.ETag = strings.Trim(resp.Header.Get("ETag"), `"`)
	return true, nil
}

// uploadUntilRefused uploads objects up to a total size, unless several fail in a row.
func (sr *spaceRun) uploadUntilRefused(total int64, inlinePercent int) error {
	const failuresMax = 6
	for failures := 0; total > 0 && failures < failuresMax; failures++ {
		size := int64(largeObjectSize)
		if sr.random.IntN(100) < inlinePercent {
			size = inlineObjectSize
		}
		ok, err := sr.upload(pick(sr.random, spaceBuckets), size)
		if err = errors.Join(err, sr.w.Sched.Run(100*time.Millisecond), sr.checkMetadataWarnings()); err != nil {
			return err
		}
		if total -= size; ok {
			failures = -1
		}
	}
	return nil
}

// readBack reads one in n of the objects that must exist. Unless mustSucceed is set, an object may be unavailable, but
// neither missing nor different.
func (sr *spaceRun) readBack(n int, mustSucceed bool) error {
	for _, o := range sr.objects {
		if o.ETag == "" || sr.random.IntN(n) > 0 {
			continue
		}
		resp, body, err := sr.send(o, wire.Request{Method: "GET", Target: o.target()})
		want, readErr := io.ReadAll(world.RandomUpload(o.target(), o.size).Body)
		switch {
		case err != nil || readErr != nil:
			return errors.Join(err, readErr)
		case !mustSucceed && (resp.Status == 0 || resp.Status == http.StatusServiceUnavailable):
		case resp.Status != http.StatusOK || !bytes.Equal(body, want):
			return fmt.Errorf("an object cannot be read: GET %s: status %d, body %.400q", o.target(), resp.Status, body)
		}
	}
	return nil
}
