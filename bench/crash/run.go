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
	TimeLimit time.Duration // no new cluster is started after this duration; 0 means no limit
	Seed      uint64
	Wan       string                           // path of netsim/cmd/wan, for NetworkFaults
	Window    time.Duration                    // how long NetworkFaults measures under each fault
	Note      func(format string, args ...any) // prints a progress line
}

// Totals summarizes a run.
type Totals struct {
	Kills  int
	Points map[string]int // number of kills by cause, as in KillResult.Cause
	Took   time.Duration  // total time for the kills and checks
	Ready  time.Duration  // longest startup time
	Stall  time.Duration  // the longest time without a read, or without a write, through any node
}

// roundKills is the number of kills per cluster. The cluster is then verified and replaced, which bounds its
// disk usage and the size of the history.
const roundKills = 25

// The timing of client operations, kills and restarts.
const (
	pace     = 20 * time.Millisecond
	deadMax  = 400 * time.Millisecond
	aliveMin = 300 * time.Millisecond
	aliveMax = 1200 * time.Millisecond
)

// Run repeatedly kills nodes of three-node clusters, either at a random time or at a random failpoint, and
// verifies each cluster at the end of its round.
//
// Errors: lost or corrupt data, nodes that fail to restart, and failed operations through a node that was up.
// The directory of the failing cluster is kept.
func Run(ctx context.Context, o Options) (Totals, error) {
	sums := Totals{Points: map[string]int{}}
	began := time.Now()
	for round := 0; sums.Kills < o.Kills && (o.TimeLimit == 0 || sums.Took < o.TimeLimit); round++ {
		folder := filepath.Join(o.Folder, fmt.Sprint("round", round))
		r := rand.New(rand.NewPCG(o.Seed, uint64(round)))
		c, err := cluster.StartThree(ctx, cluster.Options{Binary: o.Binary, Folder: folder,
			Env: []string{"GRANARY_METADATA_SNAPSHOT_EVERY=2s"}})
		if err != nil {
			return sums, fmt.Errorf("round %d: %w", round, err)
		}
		err = o.runRound(ctx, c, r, &sums, min(roundKills, o.Kills-sums.Kills))
		sums.Took = time.Since(began)
		if err = errors.Join(err, c.Close()); err != nil {
			return sums, fmt.Errorf("round %d, folder %s: %w", round, folder, err)
		}
		if err := os.RemoveAll(folder); err != nil {
			return sums, err
		}
		o.Note("%d of %d kills in %.0f s, %.1f a minute", sums.Kills, o.Kills, sums.Took.Seconds(),
			float64(sums.Kills)/sums.Took.Minutes())
	}
	return sums, nil
}

// runRound kills nodes of one cluster under load and then verifies the cluster.
func (o Options) runRound(ctx context.Context, c *cluster.Cluster, r *rand.Rand, sums *Totals, kills int) error {
	l, err := NewLoad(ctx, c, r.Uint64(), pace)
	if err != nil {
		return err
	}
	points := HasFailpoints(c.Nodes[0])
	stop := l.Start(ctx)
	defer stop()
	for range kills {
		d, err := l.Kill(ctx, drawKill(r, points))
		if err != nil {
			return err
		}
		sums.Kills++
		sums.Points[d.Cause]++
		sums.Ready, sums.Stall = max(sums.Ready, d.Ready), max(sums.Stall, d.ReadStall, d.WriteStall)
	}
	stop()
	if err := l.Verify(ctx); err != nil {
		return err
	}
	o.Note("verified: %s", l.Summary())
	if n, first := l.Failures(); n > 0 {
		return fmt.Errorf("no data was lost, but %d operations through live nodes failed, the first %w", n,
			first)
	}
	return c.Stop(ctx)
}

// drawKill chooses a random kill. A third use SIGKILL; the rest use a failpoint, some of them during startup.
func drawKill(r *rand.Rand, points bool) Kill {
	k := Kill{Node: r.IntN(3), DownFor: time.Duration(r.Int64N(int64(deadMax))),
		UpFor: aliveMin + time.Duration(r.Int64N(int64(aliveMax-aliveMin)))}
	switch p := r.IntN(6); {
	case !points || p < 2:
	case p < 5:
		k.Point = drawPoint(r, Points)
	default:
		k.Point, k.AtStart = drawPoint(r, StartPoints), true
	}
	return k
}
