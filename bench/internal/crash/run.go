package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"granary/bench/cluster"
)

// Options configures the crash tests.
type Options struct {
	Binary    string
	Folder    string // an empty directory; Run removes the data of clusters that passed
	Kills     int
	PowerCuts int
	Histories int           // number of histories that CheckDiskErrors must complete
	Parallel  int           // how many of them run at once
	TimeLimit time.Duration // no new cluster is started after this duration; 0 means no limit
	Seed      uint64
	Wan       string                           // path of netsim/cmd/wan, for NetworkFaults and NATFaults
	Window    time.Duration                    // how long NetworkFaults measures under each fault
	Logf      func(format string, args ...any) // prints a progress line

	coded bool // RunKillRounds uses a coded bucket
}

// KillStats summarizes the kills performed by RunKillRounds.
type KillStats struct {
	Kills        int
	KillsByCause map[string]int // number of kills by cause, as in KillResult.Cause
	Took         time.Duration  // total time for the kills and checks
	MaxStartup   time.Duration  // longest startup time
	MaxStall     time.Duration  // the longest time without a read, or without a write, through any node
}

// killsPerRound is the number of kills per cluster. The cluster is then verified and replaced, which bounds its
// disk usage and the size of the history.
const killsPerRound = 25

// One in compactionKillEvery kills is at a failpoint of compaction. These are taken in turn.
const compactionKillEvery = 4

// The timing of client operations, kills and restarts.
const (
	operationPause = 20 * time.Millisecond
	maxDowntime    = 400 * time.Millisecond
	minUptime      = 300 * time.Millisecond
	maxUptime      = 1200 * time.Millisecond
)

// RunKillRounds repeatedly kills nodes of three-node clusters, either at a random time or at a random failpoint, and
// verifies each cluster at the end of its round.
//
// Errors: lost or corrupt data, nodes that fail to restart, and failed operations through a node that was up.
// The directory of the failing cluster is kept.
func RunKillRounds(ctx context.Context, o Options) (KillStats, error) {
	sums := KillStats{KillsByCause: map[string]int{}}
	env := []string{"GRANARY_METADATA_SNAPSHOT_EVERY=2s", testSwitches}
	if o.coded {
		env = append(env, shortTrimDelay)
	}
	began := time.Now()
	for round := 0; sums.Kills < o.Kills && (o.TimeLimit == 0 || sums.Took < o.TimeLimit); round++ {
		folder := filepath.Join(o.Folder, fmt.Sprint("round", round))
		r := rand.New(rand.NewPCG(o.Seed, uint64(round)))
		c, err := cluster.StartThreeNodes(ctx, cluster.Options{Binary: o.Binary, Folder: folder, Env: env})
		if err != nil {
			return sums, fmt.Errorf("round %d: %w", round, err)
		}
		err = o.runRound(ctx, c, r, &sums, min(killsPerRound, o.Kills-sums.Kills))
		sums.Took = time.Since(began)
		if err = errors.Join(err, c.Close()); err != nil {
			return sums, fmt.Errorf("round %d, folder %s: %w", round, folder, err)
		}
		if err := os.RemoveAll(folder); err != nil {
			return sums, err
		}
		o.Logf("%d of %d kills in %.0f s, %.1f a minute", sums.Kills, o.Kills, sums.Took.Seconds(),
			float64(sums.Kills)/sums.Took.Minutes())
	}
	return sums, nil
}

// runRound kills nodes of one cluster under load and then verifies the cluster.
func (o Options) runRound(ctx context.Context, c *cluster.Cluster, r *rand.Rand, sums *KillStats, kills int) error {
	l, err := NewLoad(ctx, c, r.Uint64(), operationPause)
	if err != nil {
		return err
	}
	if l.largeObjects = o.coded; o.coded {
		if err := l.enableCode(ctx); err != nil {
			return err
		}
	}
	l.useBlockFiles()
	points := HasFailpoints(c.Nodes[0])
	stop := l.Start(ctx)
	defer stop()
	for range kills {
		k := l.randomKill(r, points)
		if points && sums.Kills%compactionKillEvery == 0 {
			k.Point = compactionFailpoints[sums.Kills/compactionKillEvery%len(compactionFailpoints)]
			k.AtStart, k.MustReach = false, true
		}
		d, err := l.KillAndRestart(ctx, k)
		if err != nil {
			return err
		}
		sums.Kills++
		sums.KillsByCause[d.Cause]++
		sums.MaxStartup, sums.MaxStall = max(sums.MaxStartup, d.Ready), max(sums.MaxStall, d.ReadStall, d.WriteStall)
	}
	stop()
	if err := l.Verify(ctx); err != nil {
		return err
	}
	if o.coded {
		if err := errors.Join(checkHasFragments(c), checkNoLostBlocks(ctx, c)); err != nil {
			return err
		}
	}
	o.Logf("verified: %s", l.Summary())
	if n, first := l.Failures(); n > 0 {
		return fmt.Errorf("no data was lost, but %d operations through live nodes failed, the first %w", n, first)
	}
	return c.Stop(ctx)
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
