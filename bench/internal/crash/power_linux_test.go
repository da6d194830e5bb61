package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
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

// TestPower cuts the power of three-node clusters, on ext4 and XFS in turn. Each node has its own loop-mounted file
// system. Half of the cuts hit all nodes at once, and some hit a node that is starting, compacting or erasing blocks.
// After each, the nodes must pass granary check and start unaided, and every key is read. Two nodes write packs, and
// the third block files.
//
// It then repeats a few cuts with fsync disabled, and fails unless those do harm.
func TestPower(test *testing.T) {
	t, p := proctest.Start(test), new(powerTest)
	p.runRounds(t)
	p.noSync = true
	for _, fileSystem := range powerCutFileSystems {
		t.Run(fileSystem+" without fsync", func(t *proctest.T) {
			harm := p.runRound(t, fileSystem, p.cuts+5)
			t.Must(t.Context().Err())
			if harm == nil {
				t.Fatal("power cuts do no harm even without fsync, so the test proves nothing")
			}
			t.Logf("as expected: %.300q", harm)
		})
	}
}

// TestPacks is like TestPower, but the nodes compact their packs all the time, and every cut waits until one has
// reached a failpoint in that. The other replicas cannot hide a loss, because granary check looks for every block that
// a node has recorded.
func TestPacks(t *testing.T) { (&powerTest{movesPacks: true}).runRounds(proctest.Start(t)) }

// powerTest is the state of TestPower and TestPacks.
type powerTest struct {
	rand       *rand.Rand
	noSync     bool
	movesPacks bool

	cuts, clusterCuts, compactionCuts int
	causes                            map[string]int

	// The current round.
	t       *proctest.T
	disks   []*loopdisk.Disk
	cluster *cluster.Cluster
	load    *Load
}

func (p *powerTest) runRounds(t *proctest.T) {
	skipIfUnsupported(t, loopdisk.CheckSupport(powerCutFileSystems))
	p.rand, p.causes = rand.New(rand.NewPCG(t.Seed, 0)), map[string]int{}
	perRound := min(cutsPerRound, (*faultCount+1)/2)
	for round := 0; round*perRound < *faultCount; round++ {
		fileSystem := powerCutFileSystems[round%len(powerCutFileSystems)]
		passed := t.Run(fmt.Sprint("round ", round, " on ", fileSystem), func(t *proctest.T) {
			t.Must(p.runRound(t, fileSystem, min(*faultCount, p.cuts+perRound)))
		})
		if !passed {
			t.FailNow()
		}
	}
	t.Logf("%d power cuts, %d of them on all nodes at once", p.cuts, p.clusterCuts)
	logCounts(t, p.causes)
}

// runRound creates a cluster on new file systems, and cuts its power until p.cuts reaches lastCut. It returns an error
// if the cluster does not recover. A failure of the test's own machinery ends the test.
func (p *powerTest) runRound(t *proctest.T, fileSystem string, lastCut int) error {
	p.t, p.disks = t, nil
	opts := t.Options()
	for i := range 3 {
		p.disks = append(p.disks, newLoopDisk(t, filepath.Join(opts.Folder, fmt.Sprint("node", i+1)), fileSystem))
	}
	p.startCluster(opts)

	for i := 0; p.cuts < lastCut; i++ {
		if err := p.cutUnderLoad(p.planCut(i, lastCut-p.cuts)); err != nil {
			return err
		}
	}
	if err := p.load.Verify(t.Context()); err != nil {
		return err
	}
	failures, _ := p.load.Failures()
	t.Logf("%d cuts; verified: %s; %d failed through nodes that were up", p.cuts, p.load.Summary(), failures)
	t.Must(p.cluster.Stop(t.Context()))
	return nil
}

func (p *powerTest) startCluster(opts cluster.Options) {
	switch {
	case p.noSync:
		opts.Env = []string{"GRANARY_METADATA_FSYNC=false", "GRANARY_DATA_FSYNC=false"}
	case p.movesPacks:
		opts.Env = []string{"GRANARY_GC_MAX_REQUEST_DURATION=15s",
			`GO_FAILPOINTS=pack/force-compaction=return("yes");config/short-requests=return("yes")`}
	default:
		p.cutFirstStart(opts)
		opts.Env = []string{"GRANARY_METADATA_SNAPSHOT_EVERY=2s", "GRANARY_GC_MAX_REQUEST_DURATION=15s", testSwitches}
	}
	p.cluster = p.t.StartThreeNodes(opts)
	p.load = p.t.Get(NewLoad(p.t.Context(), p.cluster, 0, powerCutPause))
	p.load.outages.essential = []int{allNodes}
	if p.noSync {
		// Only the clients' writes should be at stake, and not the cluster itself.
		p.t.Must(parallel.All(len(p.disks), func(i int) error { return p.disks[i].Flush() }))
	} else if !p.movesPacks {
		p.load.useBlockFiles()
	}
}

// cutFirstStart cuts the power while each node creates its data directory.
func (p *powerTest) cutFirstStart(opts cluster.Options) {
	t := p.t
	for i, d := range p.disks {
		point := randomFailpoint(p.rand, firstStartFailpoints)
		t.Must(point.arm(&cluster.Node{DataDir: d.MountPoint}, false))
		opts.Env = []string{"GRANARY_DATA_DIR=" + d.MountPoint}
		limited, cancel := context.WithTimeout(t.Context(), 4*failpointTimeout)
		_, err := cluster.RunStandalone(limited, opts, "server")
		reached := limited.Err() == nil && wasKilled(err)
		if cancel(); !reached {
			t.Fatalf("the first start did not reach the failpoint %s: %v", point, err)
		}
		t.Must(d.CutPower())
		t.Must(p.restorePower(t.Context(), i))
	}
	p.countCut(len(p.disks), "during the first start")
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

// cutUnderLoad carries out a plan, and then reads every key before the clients can overwrite a loss. It returns an
// error if the cluster does not recover.
func (p *powerTest) cutUnderLoad(plan cutPlan) error {
	ctx := p.t.Context()
	p.load.seed = p.rand.Uint64()
	stop := p.load.Start(ctx)
	defer stop()
	p.t.Sleep(minUptime + time.Duration(p.rand.Int64N(int64(maxUptime-minUptime))))
	if len(plan.nodes) > 1 {
		p.load.outages.markDown(allNodes)
	} else {
		p.load.outages.markDown(plan.nodes[0])
	}
	cause := p.awaitFailpoint(plan)
	p.cutPower(plan.nodes, cause)
	if len(plan.nodes) > 1 {
		stop()
	}
	if plan.cutRestart {
		p.cutDuringStartup(plan.nodes)
	}

	err := p.restartNodes(ctx, plan.nodes)
	stop()
	p.load.outages.markUp()
	if err == nil {
		err = p.readKeys(ctx, plan.nodes[0])
	}
	if err != nil {
		return fmt.Errorf("the cluster did not recover from cut %d (%s, %+v): %w", p.cuts, cause, plan, err)
	}
	return nil
}

// awaitFailpoint waits until the first node of a plan has killed itself, if it has a failpoint, and returns the kind of
// moment that it is.
func (p *powerTest) awaitFailpoint(plan cutPlan) (cause string) {
	if plan.point == (Failpoint{}) {
		return "at a random time"
	}
	ctx, n := p.t.Context(), p.cluster.Nodes[plan.nodes[0]]
	p.t.Must(plan.point.arm(n, true))

	// A node may never get an empty pack, because the parts of one abandoned upload suffice to keep it.
	timeout, isOptional := requiredPointTimeout, strings.HasPrefix(plan.point.Name, "remove-") && !p.movesPacks
	if isOptional {
		timeout = emptyPackTimeout
	}
	switch {
	case plan.activity != "" && n.WaitExit(ctx, timeout):
		return "during " + plan.activity + ", at " + plan.point.Name
	case isOptional:
	case plan.activity != "":
		p.t.Fatalf("%s did not reach the failpoint %s", n.Name, plan.point)
	case n.WaitExit(ctx, failpointTimeout):
		return "at a failpoint in " + plan.point.Package
	}
	return "at a random time"
}

// cutDuringStartup starts the nodes, and cuts their power once the first has reached a failpoint.
func (p *powerTest) cutDuringStartup(nodes []int) {
	first := p.cluster.Nodes[nodes[0]]
	p.t.Must(randomFailpoint(p.rand, StartupFailpoints).arm(first, false))
	for _, i := range nodes {
		p.t.Must(p.cluster.Nodes[i].Start())
	}
	cause := "during a restart"
	if !first.WaitExit(p.t.Context(), failpointTimeout) {
		cause = "soon after a restart"
	}
	p.cutPower(nodes, cause)
}

// cutPower stops the nodes and their file systems, and then mounts those again.
//
// The processes get their signal first, so that none can react to the failing disk. The cut does not wait for them to
// exit, and so interrupts the syncs that are in progress.
func (p *powerTest) cutPower(nodes []int, cause string) {
	ctx := p.t.Context()
	for _, i := range nodes {
		_ = p.cluster.Nodes[i].Signal(syscall.SIGKILL) // it may have killed itself
	}
	p.countCut(len(nodes), cause)
	p.t.Must(parallel.All(len(nodes), func(k int) error {
		i := nodes[k]
		if err := errors.Join(p.disks[i].CutPower(), p.cluster.Nodes[i].Kill(ctx)); err != nil {
			return err
		}
		return p.restorePower(ctx, i)
	}))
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
