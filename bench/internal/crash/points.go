package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
)

// Failpoint is a failpoint between two durable steps in granary. A binary built with failpoints can kill itself
// there.
type Failpoint struct {
	Package string // the name of a package under prod/internal
	Name    string
	Pass    int // the node dies the Pass-th time it reaches the failpoint, counting from 1
}

// Failpoints lists the failpoints that every node under load reaches. Each Pass is roughly the number of times that it
// does so in one second.
var Failpoints = []Failpoint{
	{"wal", "append-before", 60}, {"wal", "written", 60}, {"wal", "synced", 60}, {"bolt", "published", 60},
	{"bolt", "commit-before", 1}, {"bolt", "commit-after", 1}, {"bolt", "checkpoint-after", 1},
	{"datadir", "snapshot-written", 1}, {"datadir", "snapshot-synced", 1}, {"datadir", "snapshot-renamed", 1},
	{"datadir", "snapshot-linked", 1}, {"datadir", "snapshot-unlisted", 1},
	{"tcp", "write", 200}, {"tcp", "write-after", 200}, {"tcp", "read", 200},
}

// packFailpoints lists the failpoints that a node under load also reaches if it writes packs.
var packFailpoints = []Failpoint{
	{"pack", "append-before", 20}, {"pack", "append-after", 20}, {"pack", "sync-before", 20},
	{"pack", "sync-after", 20}, {"pack", "index-before", 1}, {"pack", "index-after", 1},
}

// blockFileFailpoints lists those that it reaches instead if it writes block files.
var blockFileFailpoints = []Failpoint{
	{"diskfs", "create-before", 20}, {"diskfs", "create-after", 20},
	{"diskfs", "write-before", 20}, {"diskfs", "write-after", 20},
	{"diskfs", "sync-before", 20}, {"diskfs", "sync-after", 20},
	{"diskfs", "rename-before", 20}, {"diskfs", "rename-after", 20},
	{"diskfs", "folder-before", 20}, {"diskfs", "folder-after", 20},
}

// compactionFailpoints lists the failpoints of value files and of both compactions of the metadata store.
var compactionFailpoints = []Failpoint{
	{"bolt", "merge-committed", 1}, {"bolt", "tree-renamed", 1}, {"bolt", "values-remove", 1},
	{"bolt", "tree-synced", 1}, {"bolt", "merge-copied", 1}, {"bolt", "tree-copied", 1},
	{"bolt", "values-synced", 1}, {"bolt", "values-written", 1},
}

// testSwitches is the environment variable that makes a binary with failpoints rewrite all of its metadata in every
// compaction, and accept any gc.max_request_duration. The stores of the tests would otherwise be too small to need a
// compaction, and too young to erase a block.
const testSwitches = `GO_FAILPOINTS=bolt/force-compaction=return("yes");config/short-requests=return("yes")`

// blockFileNode is the index of the node that useBlockFiles changes.
const blockFileNode = 2

// useBlockFiles makes one node write block files from its next start on, so that a test covers both formats. The
// cluster must have been started with testSwitches.
func (l *Load) useBlockFiles() {
	l.cluster.Nodes[blockFileNode].Setenv(testSwitches + `;diskfs/no-packs=return("yes")`)
	l.hasBlockFileNode = true
}

// listFailpoints returns the failpoints that a node reaches under load.
func (l *Load) listFailpoints(node int) []Failpoint {
	packs, _ := filepath.Glob(filepath.Join(l.cluster.Nodes[node].DataDir, "blocks", "packs", "*.pack"))
	if (l.hasBlockFileNode && node == blockFileNode) || len(packs) == 0 {
		return slices.Concat(Failpoints, blockFileFailpoints)
	}
	return slices.Concat(Failpoints, packFailpoints)
}

// StartupFailpoints lists the failpoints that a node reaches during startup, or with its first block.
var StartupFailpoints = []Failpoint{
	{"bolt", "commit-before", 1}, {"bolt", "commit-after", 1}, {"wal", "written", 4}, {"wal", "synced", 4},
	{"diskfs", "folder-before", 200}, {"diskfs", "folder-after", 200},
	{"pack", "sync-before", 1}, {"pack", "create-after", 1}, {"pack", "folder-after", 1},
	{"tcp", "write", 3}, {"tcp", "read", 3},
}

// String returns the failpoint's package and name, and the number of times it must be reached.
func (f Failpoint) String() string { return fmt.Sprintf("%s %s, pass %d", f.Package, f.Name, f.Pass) }

// randomFailpoint picks one of the failpoints, and chooses at random how often the node must reach it before
// dying, from 1 to its Pass.
func randomFailpoint(r *rand.Rand, points []Failpoint) Failpoint {
	p := points[r.IntN(len(points))]
	p.Pass = 1 + r.IntN(p.Pass)
	return p
}

// armSuffix is appended to the path of the data directory to name the file that arms a failpoint. granary's
// main package reads the file when built with failpoints.
const armSuffix = ".die-at"

// arm enables the failpoint in the node's running process or, if running is false, in its next process.
func (f Failpoint) arm(n *cluster.Node, running bool) error {
	line := fmt.Sprintf("%s/%s %d\n", f.Package, f.Name, f.Pass)
	if err := os.WriteFile(n.DataDir+armSuffix, []byte(line), 0o600); err != nil || !running {
		return err
	}
	return n.Signal(syscall.SIGUSR1)
}

// delaySyncs adds a delay to every fsync of a running node, and waits until the node has applied the setting.
// The binary must be built with failpoints.
func delaySyncs(ctx context.Context, n *cluster.Node, delay time.Duration) error {
	path := n.DataDir + ".slow-syncs"
	if err := os.WriteFile(path, []byte(delay.String()), 0o600); err != nil {
		return err
	}
	if err := n.Signal(syscall.SIGUSR1); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return cluster.Poll(ctx, operationPause, func() error {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("%s has not read %s", n.Name, path)
		}
		return nil
	})
}

// HasFailpoints reports whether a node's binary was built with failpoints. The node must be running.
func HasFailpoints(n *cluster.Node) bool {
	raw, err := os.ReadFile(n.LogFile)
	return err == nil && strings.Contains(string(raw), "failpoints are built in")
}
