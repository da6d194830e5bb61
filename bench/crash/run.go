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

// Options shape a run.
type Options struct {
	Binary string
	Folder string // an empty folder; Run removes the data of clusters that passed
	Kills  int
	Most   time.Duration // no further cluster is started after that time; 0: no limit
	Seed   uint64
	Wan    string                           // path of netsim/cmd/wan, for NetworkFaults
	Window time.Duration                    // how long NetworkFaults measures under each fault
	Note   func(format string, args ...any) // prints a line
}

// Sums are the totals of a run.
type Sums struct {
	Kills  int
	Points map[string]int // kills by point, without its pass, or "SIGKILL"
	Took   time.Duration  // the time for the kills and the checks
	Ready  time.Duration  // the longest start
	Stall  time.Duration  // the longest time without a read, or without a write, through any node
}

// roundKills is the number of kills for one cluster. Then the cluster is judged and replaced, which bounds
// its disks and the ledger.
const roundKills = 25

// The pace of a run.
const (
	pace     = 20 * time.Millisecond
	deadMax  = 400 * time.Millisecond
	aliveMin = 300 * time.Millisecond
	aliveMax = 1200 * time.Millisecond
)

// Run kills nodes of clusters of three, each at a random moment or at a random Point. It judges every cluster
// at its end.
//
// Errors: lost or damaged data, nodes that did not come back, and operations that failed through a node that
// was up. The folder of that cluster is kept.
func Run(ctx context.Context, o Options) (Sums, error) {
	sums := Sums{Points: map[string]int{}}
	began := time.Now()
	for round := 0; sums.Kills < o.Kills && (o.Most == 0 || sums.Took < o.Most); round++ {
		folder := filepath.Join(o.Folder, fmt.Sprint("round", round))
		r := rand.New(rand.NewPCG(o.Seed, uint64(round)))
		c, err := cluster.Three(ctx, cluster.Options{Binary: o.Binary, Folder: folder,
			Env: []string{"GRANARY_METADATA_SNAPSHOT_EVERY=2s"}})
		if err != nil {
			return sums, fmt.Errorf("round %d: %w", round, err)
		}
		err = o.round(ctx, c, r, &sums, min(roundKills, o.Kills-sums.Kills))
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

// round kills nodes of one cluster and judges it.
func (o Options) round(ctx context.Context, c *cluster.Cluster, r *rand.Rand, sums *Sums, kills int) error {
	l, err := NewLoad(ctx, c, r.Uint64(), pace)
	if err != nil {
		return err
	}
	points := CanDie(c.Nodes[0])
	stop := l.Start(ctx)
	defer stop()
	for range kills {
		d, err := l.Kill(ctx, drawKill(r, points))
		if err != nil {
			return err
		}
		sums.Kills++
		sums.Points[d.Cause]++
		sums.Ready, sums.Stall = max(sums.Ready, d.Ready), max(sums.Stall, d.Reads, d.Writes)
	}
	stop()
	if err := l.Verify(ctx); err != nil {
		return err
	}
	o.Note("judged: %s", l.Summary())
	if n, first := l.Refused(); n > 0 {
		return fmt.Errorf("nothing is lost, but %d operations through live nodes failed, the first %w", n,
			first)
	}
	return c.Stop(ctx)
}

// drawKill draws a kill: a third of them by a signal, and some of the others while the node starts.
func drawKill(r *rand.Rand, points bool) Kill {
	k := Kill{Node: r.IntN(3), Dead: time.Duration(r.Int64N(int64(deadMax))),
		Alive: aliveMin + time.Duration(r.Int64N(int64(aliveMax-aliveMin)))}
	switch p := r.IntN(6); {
	case !points || p < 2:
	case p < 5:
		k.Point = draw(r, Points)
	default:
		k.Point, k.AtStart = draw(r, StartPoints), true
	}
	return k
}
