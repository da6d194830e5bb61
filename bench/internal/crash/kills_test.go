package crash

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	"granary/bench/internal/proctest"
)

// killsPerRound is the number of kills per cluster. The cluster is then verified and replaced, which bounds its
// disk usage and the size of the history.
const killsPerRound = 25

// One in compactionKillEvery kills is at a failpoint of compaction. These are taken in turn.
const compactionKillEvery = 4

// The timing of kills and restarts.
const (
	maxDowntime = 400 * time.Millisecond
	minUptime   = 300 * time.Millisecond
	maxUptime   = 1200 * time.Millisecond
)

// killTest kills nodes of three-node clusters, and keeps the totals.
type killTest struct {
	isCoded bool

	kills      int
	causes     map[string]int // the number of kills by KillResult.Cause, without the pass
	maxStartup time.Duration
	maxStall   time.Duration // the longest time without a read, or without a write, through any node
}

// TestKills kills nodes at random times and at random failpoints. No data may be lost or corrupt, every node must start
// again, and no operation may fail through a node that was up.
func TestKills(t *testing.T) { new(killTest).runRounds(proctest.Start(t)) }

// TestErasure is like TestKills, with the code 2+1, a coded bucket and larger objects.
func TestErasure(t *testing.T) { (&killTest{isCoded: true}).runRounds(proctest.Start(t)) }

func (k *killTest) runRounds(t *proctest.T) {
	k.causes = map[string]int{}
	for round := 0; round*killsPerRound < *faultCount && !t.Failed(); round++ {
		t.Run(fmt.Sprint("round ", round), func(t *proctest.T) { k.runRound(t, round) })
	}
	t.Logf("%d kills; longest start %.2f s, longest time without a success %.2f s", k.kills, k.maxStartup.Seconds(),
		k.maxStall.Seconds())
	logCounts(t, k.causes)
}

// passSuffix matches the failpoint's pass count in the cause of a kill.
var passSuffix = regexp.MustCompile(`, pass \d+`)

// runRound kills nodes of one cluster under load and then verifies the cluster.
func (k *killTest) runRound(t *proctest.T, round int) {
	ctx, r := t.Context(), rand.New(rand.NewPCG(t.Seed, uint64(round)))
	env := []string{"GRANARY_METADATA_SNAPSHOT_EVERY=2s", testSwitches}
	if k.isCoded {
		env = append(env, shortTrimDelay)
	}
	l := startLoad(t, env...)
	l.seed, l.largeObjects = r.Uint64(), k.isCoded
	if k.isCoded {
		enableCode(t, l.cluster)
	}
	l.useBlockFiles()
	points := HasFailpoints(l.cluster.Nodes[0])
	stop := l.Start(ctx)
	defer stop()

	for i := round * killsPerRound; i < min((round+1)*killsPerRound, *faultCount); i++ {
		plan := l.randomKill(r, points)
		if points && i%compactionKillEvery == 0 {
			plan.Point = compactionFailpoints[i/compactionKillEvery%len(compactionFailpoints)]
			plan.AtStart, plan.MustReach = false, true
		}
		d := t.Get(l.KillAndRestart(ctx, plan))
		k.kills++
		k.causes[passSuffix.ReplaceAllString(d.Cause, "")]++
		k.maxStartup, k.maxStall = max(k.maxStartup, d.Ready), max(k.maxStall, d.ReadStall, d.WriteStall)
	}
	stop()
	t.Must(l.Verify(ctx))
	if k.isCoded {
		expectFragments(t, l.cluster)
		expectNoLostBlocks(t, l.cluster)
	}
	t.Log("verified:", l.Summary())
	t.Check(l.CheckFailures())
	t.Must(l.cluster.Stop(ctx))
}

// randomKill chooses a random kill. A third use SIGKILL; the rest use a failpoint, some of them during startup.
func (l *Load) randomKill(r *rand.Rand, points bool) KillPlan {
	k := KillPlan{
		Node:    r.IntN(3),
		DownFor: time.Duration(r.Int64N(int64(maxDowntime))),
		UpFor:   minUptime + time.Duration(r.Int64N(int64(maxUptime-minUptime))),
	}
	switch p := r.IntN(6); {
	case !points || p < 2:
	case p < 5:
		k.Point = randomFailpoint(r, l.listFailpoints(k.Node))
	default:
		k.Point, k.AtStart = randomFailpoint(r, StartupFailpoints), true
	}
	return k
}
