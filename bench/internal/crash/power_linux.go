package crash

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/loopdisk"
	"granary/bench/parallel"
)

var powerCutFileSystems = []string{"ext4", "xfs"}

const (
	// cutsPerRound is the number of power cuts per cluster: one during the first start, and the rest under load.
	cutsPerRound = 25
	// powerCutPause is each client's pause between operations. It is long, so that few of the writes before a cut are
	// made durable by the syncs of later ones.
	powerCutPause = 100 * time.Millisecond
	// allNodes stands for the whole cluster in an outageLog.
	allNodes = 3
	// requiredPointTimeout is how long a node may take to reach a failpoint of a compaction or an erasure.
	requiredPointTimeout = 5 * time.Minute
	// emptyPackTimeout is how long a cut waits for the removal of a pack.
	emptyPackTimeout = 45 * time.Second
)

// firstStartFailpoints lists the failpoints that a node reaches while it creates its data directory.
var firstStartFailpoints = []Failpoint{
	{"datadir", "file-created", 3}, {"datadir", "file-synced", 3}, {"datadir", "file-renamed", 3},
	{"tcp", "key-synced", 1}, {"tcp", "key-renamed", 1}, {"bolt", "commit-before", 1}, {"bolt", "commit-after", 1},
	{"diskfs", "folder-before", 250}, {"diskfs", "sync-before", 1}, {"diskfs", "rename-after", 1},
	{"wal", "written", 1},
}

// erasureFailpoints lists the failpoints of the last cuts of each round, by when garbage is being collected.
var erasureFailpoints = []Failpoint{
	{"pack", "punch-before", 5}, {"pack", "punch-after", 5}, {"pack", "remove-before", 1}, {"pack", "remove-after", 1},
}

// packMoveFailpoints lists the failpoints that only the compaction of a pack reaches, and the deletion that ends it.
var packMoveFailpoints = []Failpoint{
	{"pack", "move-appended", 1}, {"pack", "move-synced", 1}, {"pack", "move-finished", 8},
	{"pack", "remove-before", 1}, {"pack", "remove-after", 1},
}

// errNotRecovered marks the failures for which the cluster is responsible, rather than the test's machinery.
var errNotRecovered = errors.New("the cluster did not recover")

// CheckPowerCuts cuts the power of three-node clusters o.PowerCuts times, on ext4 and XFS in turn. Each node has its
// own loop-mounted file system. Half of the cuts hit all nodes at once, and some hit a node that is starting,
// compacting or erasing blocks. After each, the nodes must pass granary check and start unaided, and every key is
// read. Two nodes write packs, and the third block files.
//
// It then repeats a few cuts with fsync disabled, and fails unless those do harm.
//
// Errors: errors.ErrUnsupported without root or the mkfs programs. The images of a failing cluster are kept.
func CheckPowerCuts(ctx context.Context, o Options) error {
	p := &powerTest{Options: o}
	if err := p.runRounds(ctx); err != nil {
		return err
	}
	return p.runControls(ctx)
}

// CheckPackCompaction is like CheckPowerCuts, but the nodes compact their packs all the time, and every cut waits until
// one has reached a failpoint in that. The other replicas cannot hide a loss, because granary check looks for every
// block that a node has recorded.
func CheckPackCompaction(ctx context.Context, o Options) error {
	return (&powerTest{Options: o, movesPacks: true}).runRounds(ctx)
}

func (p *powerTest) runRounds(ctx context.Context) error {
	if err := loopdisk.CheckSupport(powerCutFileSystems); err != nil {
		return err
	}
	o := p.Options
	p.rand, p.causes = rand.New(rand.NewPCG(o.Seed, 0)), map[string]int{}
	perRound := min(cutsPerRound, (o.PowerCuts+1)/2)
	for round := 0; p.cuts < o.PowerCuts; round++ {
		fileSystem := powerCutFileSystems[round%len(powerCutFileSystems)]
		if err := p.runRound(ctx, fileSystem, min(o.PowerCuts, p.cuts+perRound)); err != nil {
			return fmt.Errorf("round %d on %s, after %d cuts: %w", round, fileSystem, p.cuts, err)
		}
	}
	o.Logf("%d power cuts, %d of them on all nodes at once", p.cuts, p.clusterCuts)
	for _, cause := range slices.Sorted(maps.Keys(p.causes)) {
		o.Logf("%6d  %s", p.causes[cause], cause)
	}
	return nil
}

// runControls fails unless power cuts do harm without fsync.
func (p *powerTest) runControls(ctx context.Context) error {
	p.noSync = true
	for _, fileSystem := range powerCutFileSystems {
		err := p.runRound(ctx, fileSystem, p.cuts+5)
		if err == nil {
			return fmt.Errorf("power cuts on %s do no harm even without fsync, so the test proves nothing", fileSystem)
		}
		if !errors.Is(err, errNotRecovered) || ctx.Err() != nil {
			return err
		}
		p.Logf("on %s without fsync, as expected: %.300q", fileSystem, err)
	}
	return nil
}

// powerTest is the state of CheckPowerCuts.
type powerTest struct {
	Options
	rand       *rand.Rand
	noSync     bool
	movesPacks bool // see CheckPackCompaction

	cuts, clusterCuts, compactionCuts int
	causes                            map[string]int

	// The current round.
	disks   []*loopdisk.Disk
	cluster *cluster.Cluster
	load    *Load
}

// runRound creates a cluster on new file systems, and cuts its power until p.cuts reaches lastCut.
func (p *powerTest) runRound(ctx context.Context, fileSystem string, lastCut int) (err error) {
	folder := filepath.Join(p.Folder, fmt.Sprint("power", p.cuts, fileSystem))
	p.disks, p.cluster = nil, &cluster.Cluster{}
	defer func() {
		cleanup := p.cluster.Close()
		for _, d := range p.disks {
			cleanup = errors.Join(cleanup, d.Unmount(ctx))
		}
		if cleanup == nil && (err == nil || (p.noSync && errors.Is(err, errNotRecovered))) {
			cleanup = os.RemoveAll(folder)
		}
		if cleanup != nil {
			err = fmt.Errorf("clean up: %w; the round's result: %v", cleanup, err)
		}
	}()
	for i := range 3 {
		d, err := loopdisk.New(filepath.Join(folder, fmt.Sprint("node", i+1)), fileSystem)
		if err != nil {
			return err
		}
		p.disks = append(p.disks, d)
	}
	if err := p.startCluster(ctx, folder); err != nil {
		return err
	}

	for i := 0; p.cuts < lastCut; i++ {
		if err := p.cutUnderLoad(ctx, p.planCut(i, lastCut-p.cuts)); err != nil {
			return err
		}
	}
	if err := p.load.Verify(ctx); err != nil {
		return fmt.Errorf("%w: %w", errNotRecovered, err)
	}
	failures, _ := p.load.Failures()
	p.Logf("%d cuts; verified on %s: %s; %d failed through nodes that were up", p.cuts, fileSystem, p.load.Summary(),
		failures)
	return p.cluster.Stop(ctx)
}

func (p *powerTest) startCluster(ctx context.Context, folder string) error {
	opts := cluster.Options{
		Binary: p.Binary,
		Folder: folder,
		Env:    []string{"GRANARY_METADATA_SNAPSHOT_EVERY=2s", "GRANARY_GC_MAX_REQUEST_DURATION=15s", testSwitches},
	}
	if p.noSync {
		opts.Env = []string{"GRANARY_METADATA_FSYNC=false", "GRANARY_DATA_FSYNC=false"}
	} else if p.movesPacks {
		opts.Env = []string{"GRANARY_GC_MAX_REQUEST_DURATION=15s",
			`GO_FAILPOINTS=pack/force-compaction=return("yes");config/short-requests=return("yes")`}
	} else if err := p.cutFirstStart(ctx, opts); err != nil {
		return err
	}
	c, err := cluster.StartThreeNodes(ctx, opts)
	if err != nil {
		return err
	}
	p.cluster = c
	if p.load, err = NewLoad(ctx, c, 0, powerCutPause); err != nil {
		return err
	}
	p.load.outages.essential = []int{allNodes}
	if p.movesPacks {
		return nil
	}
	if !p.noSync {
		p.load.useBlockFiles()
		return nil
	}
	// Only the clients' writes should be at stake, and not the cluster itself.
	return parallel.All(len(p.disks), func(i int) error { return p.disks[i].Flush() })
}

// cutFirstStart cuts the power while each node creates its data directory.
func (p *powerTest) cutFirstStart(ctx context.Context, opts cluster.Options) error {
	for i, d := range p.disks {
		point := randomFailpoint(p.rand, firstStartFailpoints)
		if err := point.arm(&cluster.Node{DataDir: d.MountPoint}, false); err != nil {
			return err
		}
		opts.Env = []string{"GRANARY_DATA_DIR=" + d.MountPoint}
		limited, cancel := context.WithTimeout(ctx, 4*failpointTimeout)
		_, err := cluster.RunStandalone(limited, opts, "server")
		reached := limited.Err() == nil && wasKilled(err)
		if cancel(); !reached {
			return fmt.Errorf("the first start did not reach the failpoint %s: %w", point, err)
		}
		if err := errors.Join(d.CutPower(), p.restorePower(ctx, i)); err != nil {
			return err
		}
	}
	p.countCut(len(p.disks), "during the first start")
	return nil
}

func wasKilled(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
}

func (p *powerTest) countCut(nodes int, cause string) {
	p.cuts++
	p.causes[cause]++
	if nodes > 1 {
		p.clusterCuts++
	}
}

// cutPlan describes a power cut under load.
type cutPlan struct {
	nodes []int
	// point, unless zero, is the failpoint that the first of the nodes has reached when the power is cut.
	point Failpoint
	// activity, unless empty, describes what the node does at the point, for which the cut then waits longer.
	activity string
	// cutRestart cuts the power a second time, while the nodes are starting.
	cutRestart bool
}

// planCut returns the ith plan of a round, which may have at most the given number of cuts.
func (p *powerTest) planCut(i, cutsLeft int) cutPlan {
	plan := cutPlan{nodes: p.rand.Perm(len(p.disks))}
	if p.noSync {
		return plan
	}
	if i%2 == 1 {
		plan.nodes = plan.nodes[:1]
	}
	switch kind := i / 2 % 3; {
	case p.movesPacks:
		plan.point, plan.activity = packMoveFailpoints[p.cuts%len(packMoveFailpoints)], "the compaction of a pack"
		plan.point.Pass = 1 + p.rand.IntN(plan.point.Pass)
	case cutsLeft <= len(erasureFailpoints):
		plan.nodes = p.rand.Perm(blockFileNode)
		if p.rand.IntN(2) == 0 {
			plan.nodes = plan.nodes[:1]
		} else {
			plan.nodes = append(plan.nodes, blockFileNode)
		}
		plan.point, plan.activity = erasureFailpoints[len(erasureFailpoints)-cutsLeft], "erasure"
		plan.point.Pass = 1 + p.rand.IntN(plan.point.Pass)
	case kind == 1:
		plan.point, plan.activity = compactionFailpoints[p.compactionCuts%len(compactionFailpoints)], "compaction"
		// Each failpoint gets a cut of all nodes, and then a cut of one.
		p.compactionCuts += i % 2
	case kind == 2:
		plan.point = randomFailpoint(p.rand, p.load.listFailpoints(plan.nodes[0]))
		plan.cutRestart = cutsLeft > len(erasureFailpoints)+1
		plan.point.Pass = 1 + plan.point.Pass/5 // the load is that much lighter
	}
	return plan
}

// cutUnderLoad carries out a plan, and then reads every key before the clients can overwrite a loss.
func (p *powerTest) cutUnderLoad(ctx context.Context, plan cutPlan) error {
	p.load.seed = p.rand.Uint64()
	stop := p.load.Start(ctx)
	defer stop()
	if err := harness.Sleep(ctx, minUptime+time.Duration(p.rand.Int64N(int64(maxUptime-minUptime)))); err != nil {
		return err
	}
	if len(plan.nodes) > 1 {
		p.load.outages.markDown(allNodes)
	} else {
		p.load.outages.markDown(plan.nodes[0])
	}
	cause, err := p.awaitFailpoint(ctx, plan)
	if err == nil {
		err = p.cutPower(ctx, plan.nodes, cause)
	}
	if len(plan.nodes) > 1 {
		stop()
	}
	if err == nil && plan.cutRestart {
		err = p.cutDuringStartup(ctx, plan.nodes)
	}
	if err != nil {
		return err
	}

	err = p.restartNodes(ctx, plan.nodes)
	stop()
	p.load.outages.markUp()
	if err == nil {
		err = p.readKeys(ctx, plan.nodes[0])
	}
	if err != nil {
		return fmt.Errorf("%w from a cut of the nodes %v (%s, %+v): %w", errNotRecovered, plan.nodes, cause, plan, err)
	}
	return nil
}

// awaitFailpoint waits until the first node of a plan has killed itself, if it has a failpoint, and returns the kind of
// moment that it is.
func (p *powerTest) awaitFailpoint(ctx context.Context, plan cutPlan) (cause string, err error) {
	if plan.point == (Failpoint{}) {
		return "at a random time", nil
	}
	n := p.cluster.Nodes[plan.nodes[0]]
	if err := plan.point.arm(n, true); err != nil {
		return "", err
	}

	// A node may never get an empty pack, because the parts of one abandoned upload suffice to keep it.
	timeout, isOptional := requiredPointTimeout, strings.HasPrefix(plan.point.Name, "remove-") && !p.movesPacks
	if isOptional {
		timeout = emptyPackTimeout
	}
	switch {
	case plan.activity != "" && n.WaitExit(ctx, timeout):
		return "during " + plan.activity + ", at " + plan.point.Name, nil
	case isOptional:
	case plan.activity != "":
		return "", fmt.Errorf("%s did not reach the failpoint %s", n.Name, plan.point)
	case n.WaitExit(ctx, failpointTimeout):
		return "at a failpoint in " + plan.point.Package, nil
	}
	return "at a random time", nil
}

// cutDuringStartup starts the nodes, and cuts their power once the first has reached a failpoint.
func (p *powerTest) cutDuringStartup(ctx context.Context, nodes []int) error {
	first := p.cluster.Nodes[nodes[0]]
	if err := randomFailpoint(p.rand, StartupFailpoints).arm(first, false); err != nil {
		return err
	}
	for _, i := range nodes {
		if err := p.cluster.Nodes[i].Start(); err != nil {
			return err
		}
	}
	cause := "during a restart"
	if !first.WaitExit(ctx, failpointTimeout) {
		cause = "soon after a restart"
	}
	return p.cutPower(ctx, nodes, cause)
}

// cutPower stops the nodes and their file systems, and then mounts those again.
//
// The processes get their signal first, so that none can react to the failing disk. The cut does not wait for them to
// exit, and so interrupts the syncs that are in progress.
func (p *powerTest) cutPower(ctx context.Context, nodes []int, cause string) error {
	for _, i := range nodes {
		_ = p.cluster.Nodes[i].Signal(syscall.SIGKILL) // it may have killed itself
	}
	p.countCut(len(nodes), cause)
	return parallel.All(len(nodes), func(k int) error {
		i := nodes[k]
		if err := errors.Join(p.disks[i].CutPower(), p.cluster.Nodes[i].Kill(ctx)); err != nil {
			return err
		}
		return p.restorePower(ctx, i)
	})
}

// restorePower mounts a node's disk anew, and discards any failpoint that its last process has not read.
func (p *powerTest) restorePower(ctx context.Context, node int) error {
	d := p.disks[node]
	if err := errors.Join(os.RemoveAll(d.MountPoint+armSuffix), d.Unmount(ctx)); err != nil {
		return err
	}
	return d.Mount()
}

func (p *powerTest) restartNodes(ctx context.Context, nodes []int) error {
	err := parallel.All(len(nodes), func(k int) error {
		n := p.cluster.Nodes[nodes[k]]
		if out, err := n.RunCommand(ctx, "check", "--blocks"); err != nil {
			return fmt.Errorf("%s: %w\n%s", n.Name, err, out)
		}
		return n.Start()
	})
	if err != nil {
		return err
	}
	if err := p.cluster.WaitReady(ctx); err != nil {
		return err
	}
	return p.cluster.WaitConnected(ctx)
}

// readKeys reads every key through a node, and adds the results to the history. A read may fail while the nodes are
// still connecting.
func (p *powerTest) readKeys(ctx context.Context, node int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	w := &worker{Load: p.load, id: workers}
	for key := range keyCount {
		if err := cluster.Poll(ctx, powerCutPause, func() error { return w.get(ctx, node, keyName(key)) }); err != nil {
			return err
		}
	}
	return nil
}
