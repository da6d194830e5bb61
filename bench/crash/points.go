package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
)

// Point is a place between two durable steps of the product. A binary with failpoints can kill itself there.
type Point struct {
	Package string // under granary/prod
	Name    string
	Pass    int // how many times the node reaches the place until it dies, from 1
}

// Points are the places, each with the number of passes of a node under load in about a second.
var Points = []Point{
	{"wal", "append-before", 60}, {"wal", "written", 60}, {"wal", "synced", 60}, {"bolt", "published", 60},
	{"bolt", "commit-before", 1}, {"bolt", "commit-after", 1}, {"bolt", "checkpoint-after", 1},
	{"diskfs", "create-before", 20}, {"diskfs", "create-after", 20},
	{"diskfs", "write-before", 20}, {"diskfs", "write-after", 20},
	{"diskfs", "sync-before", 20}, {"diskfs", "sync-after", 20},
	{"diskfs", "rename-before", 20}, {"diskfs", "rename-after", 20},
	{"diskfs", "folder-before", 20}, {"diskfs", "folder-after", 20},
	{"daemon", "snapshot-written", 1}, {"daemon", "snapshot-synced", 1}, {"daemon", "snapshot-renamed", 1},
	{"tcp", "write", 200}, {"tcp", "write-after", 200}, {"tcp", "read", 200},
}

// StartPoints are the places that a node passes when it starts.
var StartPoints = []Point{
	{"bolt", "commit-before", 1}, {"bolt", "commit-after", 1}, {"wal", "written", 4}, {"wal", "synced", 4},
	{"diskfs", "folder-before", 200}, {"diskfs", "folder-after", 200},
	{"tcp", "write", 3}, {"tcp", "read", 3},
}

// String names the point.
func (p Point) String() string { return fmt.Sprintf("%s %s, pass %d", p.Package, p.Name, p.Pass) }

// draw picks one of the points, and a pass up to its number.
func draw(r *rand.Rand, points []Point) Point {
	p := points[r.IntN(len(points))]
	p.Pass = 1 + r.IntN(p.Pass)
	return p
}

// armSuffix ends the name of the file that tells a node where to die. Before it comes the path of the data
// folder. Package main of granary, built with failpoints, reads the file.
const armSuffix = ".die-at"

// arm tells a node to kill itself at the point: the running process, or the next one.
func (p Point) arm(n *cluster.Node, running bool) error {
	line := fmt.Sprintf("%s/%s %d\n", p.Package, p.Name, p.Pass)
	if err := os.WriteFile(n.Data+armSuffix, []byte(line), 0o600); err != nil || !running {
		return err
	}
	return n.Signal(syscall.SIGUSR1)
}

// delaySyncs makes every sync of a running node take longer, and waits until the node has confirmed that. Its
// binary must have failpoints.
func delaySyncs(ctx context.Context, n *cluster.Node, delay time.Duration) error {
	path := n.Data + ".slow-syncs"
	if err := os.WriteFile(path, []byte(delay.String()), 0o600); err != nil {
		return err
	}
	if err := n.Signal(syscall.SIGUSR1); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return cluster.Poll(ctx, pace, func() error {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("%s has not read %s", n.Name, path)
		}
		return nil
	})
}

// CanDie reports whether a node's binary has failpoints. The node must run.
func CanDie(n *cluster.Node) bool {
	raw, err := os.ReadFile(n.Log)
	return err == nil && strings.Contains(string(raw), "failpoints are built in")
}
