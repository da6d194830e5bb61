package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// Time limits of a node.
const (
	readyTimeout  = 30 * time.Second
	stableTimeout = 3 * time.Minute  // of a migration without data
	stopTimeout   = 40 * time.Second // the binary itself takes 30 s at most
)

// Node is a granary process and its data. It belongs to one goroutine.
type Node struct {
	Name string
	Zone string // empty for a --dev store
	Data string // its data folder
	Log  string // the file with all its output
	S3   string // host:port
	K2V  string // host:port
	// Peers is the host:port for other nodes.
	Peers string

	binary string
	prefix []string // of every command line
	env    []string
	proc   *process // nil: never started
}

// newNode prepares a node on free ports, without starting it.
func newNode(o Options, name, zone string) (*Node, error) {
	ports, err := FreePorts(3)
	if err != nil {
		return nil, err
	}
	return o.node(Place{Name: name, Zone: zone, S3: ports[0], Peers: ports[1], K2V: ports[2]}), nil
}

// node prepares a node at a place, without starting it.
func (o Options) node(p Place) *Node {
	n := &Node{Name: p.Name, Zone: p.Zone, Data: filepath.Join(o.Folder, p.Name),
		Log: filepath.Join(o.Folder, p.Name+".log"),
		S3:  p.S3, K2V: p.K2V, Peers: p.Peers, binary: o.Binary, prefix: p.Prefix}
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, "GRANARY_") && !strings.HasPrefix(e, "AWS_") {
			n.env = append(n.env, e)
		}
	}
	n.env = append(n.env, "GRANARY_DATA_FOLDER="+n.Data, "GRANARY_S3_LISTEN="+n.S3,
		"GRANARY_PEERS_LISTEN="+p.Peers, "GRANARY_K2V_LISTEN="+p.K2V,
		"GRANARY_NODE_NAME="+p.Name)
	n.env = append(n.env, o.Env...)
	return n
}

// Ports for servers. The kernel gives those above to any connection, also before a server has started, or
// while it is down.
const portFirst, portCount = 20_000, 12_768

// Ports are tried in turn, so that a process uses none twice. Each process begins elsewhere.
var (
	portOffset = rand.Int64N(portCount)
	portsTried atomic.Int64
)

// FreePorts returns addresses on loopback that were free a moment ago.
func FreePorts(count int) (addrs []string, err error) {
	for failed := 0; len(addrs) < count; {
		addr := fmt.Sprint("127.0.0.1:", portFirst+(portOffset+portsTried.Add(1))%portCount)
		if l, err := net.Listen("tcp", addr); err == nil {
			l.Close()
			addrs = append(addrs, addr)
		} else if failed++; failed == portCount {
			return nil, fmt.Errorf("no port is free: %w", err)
		}
	}
	return addrs, nil
}

// Binary is the path of granary.
func (n *Node) Binary() string { return n.binary }

// SetBinary changes the program of commands and starts from now on.
func (n *Node) SetBinary(path string) { n.binary = path }

// Env returns the environment of the node's commands, with its folder and ports, and without variables of
// other stores.
func (n *Node) Env() []string { return slices.Clone(n.env) }

// command returns a command of the binary for this node. Folder and ports are in its environment.
func (n *Node) command(args ...string) *exec.Cmd {
	line := append(append(slices.Clone(n.prefix), n.binary), args...)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env, cmd.Dir = n.env, filepath.Dir(n.Data)
	return cmd
}

// Run runs a command of the binary for this node to its end, and returns its standard output. An error
// contains its standard error.
func (n *Node) Run(ctx context.Context, args ...string) (string, error) {
	plain := n.command(args...)
	cmd := exec.CommandContext(ctx, plain.Path, plain.Args[1:]...)
	cmd.Env, cmd.Dir, cmd.SysProcAttr = plain.Env, plain.Dir, DieWithParent()
	out, err := cmd.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(string(exit.Stderr)))
	}
	if err != nil {
		return string(out), fmt.Errorf("%s %s: %w", filepath.Base(n.binary), strings.Join(args, " "), err)
	}
	return string(out), nil
}

// launch starts the node's process by a command that serves in the foreground.
func (n *Node) launch(args ...string) error {
	if n.Up() {
		return fmt.Errorf("node %s runs already", n.Name)
	}
	var err error
	n.proc, err = start(n.command(args...), n.Log)
	if err != nil {
		return fmt.Errorf("start of %s: %w", n.Name, err)
	}
	return nil
}

// Up reports whether the process runs.
func (n *Node) Up() bool { return n.proc != nil && !n.proc.ended() }

// Restart starts a node whose process has ended, and returns how long it took to be ready.
func (n *Node) Restart(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	if err := n.Start(); err != nil {
		return 0, err
	}
	err := n.WaitReady(ctx)
	return time.Since(began), err
}

// ReplaceDisk stops the node, removes its blocks, and starts it with an empty disk at a path.
func (n *Node) ReplaceDisk(ctx context.Context, disk string) error {
	if err := n.Stop(ctx); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(n.Data, "blocks")); err != nil {
		return err
	}
	n.Setenv("GRANARY_DATA_DISKS=" + disk)
	_, err := n.Restart(ctx)
	return err
}

// Start starts a node whose process has ended. A node is ready only once it reaches a quorum.
func (n *Node) Start() error {
	args := []string{"server"}
	if n.Zone == "" {
		args = append(args, "--dev")
	}
	return n.launch(args...)
}

// WaitReady polls /readyz until the node is ready. It fails at once if the process ends.
func (n *Node) WaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return n.await(ctx, "be ready", func() error { return n.Ready(ctx) })
}

// awaitEvery is the interval between two looks at a node.
const awaitEvery = 20 * time.Millisecond

// await polls f. An error contains the end of the log.
func (n *Node) await(ctx context.Context, what string, f func() error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err := Poll(ctx, awaitEvery, func() error {
		if !n.Up() {
			cancel(errors.New("its process has ended"))
		}
		return f()
	})
	if err != nil {
		return fmt.Errorf("node %s did not %s: %w\n%s", n.Name, what, err, n.LogTail(10))
	}
	return nil
}

// errNotReady means that a node answers, but does not serve yet.
var errNotReady = errors.New("not ready")

// Setenv changes the environment of commands and starts from now on.
func (n *Node) Setenv(keyValue string) { n.env = append(n.env, keyValue) }

// Ready requests /readyz once, over the socket in the data folder. nil means that the node serves.
func (n *Node) Ready(ctx context.Context) error {
	code, text, err := n.admin(ctx, "/readyz", 1<<10)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("%w: %d %s: %s", errNotReady, code, http.StatusText(code), strings.TrimSpace(text))
	}
	return err
}

// connected returns why the node is not connected to all others, nil if it is.
func (n *Node) connected(ctx context.Context) error {
	code, text, err := n.admin(ctx, "/v1/status", 1<<20)
	if err != nil {
		return err
	}
	var status struct {
		Nodes []struct {
			Name            string
			Self, Connected bool
		}
	}
	if err := json.Unmarshal([]byte(text), &status); err != nil {
		return fmt.Errorf("status %d: %w", code, err)
	}
	for _, other := range status.Nodes {
		if !other.Self && !other.Connected {
			return fmt.Errorf("not connected to %s", other.Name)
		}
	}
	return nil
}

// stable returns nil if the node knows of no migration from one layout to the next.
func (n *Node) stable(ctx context.Context) error {
	code, text, err := n.admin(ctx, "/v1/status", 1<<20)
	if err == nil && (code != http.StatusOK || strings.Contains(text, `"layout_change"`)) {
		err = fmt.Errorf("the layout is not stable at %s: status %d: %s", n.Name, code, text)
	}
	return err
}

// Metrics returns the node's metrics in the text format of Prometheus.
func (n *Node) Metrics(ctx context.Context) (string, error) {
	code, text, err := n.admin(ctx, "/metrics", 1<<22)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("metrics of %s: status %d", n.Name, code)
	}
	return text, err
}

// admin sends a GET to the socket in the data folder.
func (n *Node) admin(ctx context.Context, path string, most int64) (code int, text string, err error) {
	client := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", filepath.Join(n.Data, "admin.sock"))
		}}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://admin"+path, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, most))
	return resp.StatusCode, string(raw), err
}

// Kill ends the process by SIGKILL, as a crash would.
func (n *Node) Kill(ctx context.Context) error { return n.signal(ctx, syscall.SIGKILL) }

// Signal sends a signal that does not end the process.
func (n *Node) Signal(s syscall.Signal) error {
	if !n.Up() {
		return fmt.Errorf("node %s does not run", n.Name)
	}
	return n.proc.cmd.Process.Signal(s)
}

// WaitEnd waits for the process to end by itself, for a limited time, and reports whether it did.
func (n *Node) WaitEnd(ctx context.Context, most time.Duration) bool {
	if n.proc == nil {
		return true
	}
	select {
	case <-n.proc.done:
		return true
	case <-time.After(most):
	case <-ctx.Done():
	}
	return false
}

// Stop ends the process by SIGTERM, and fails if it does not end cleanly.
func (n *Node) Stop(ctx context.Context) error {
	if err := n.signal(ctx, syscall.SIGTERM); err != nil {
		return err
	}
	if n.proc != nil && n.proc.err != nil {
		return fmt.Errorf("node %s ended badly: %w\n%s", n.Name, n.proc.err, n.LogTail(10))
	}
	return nil
}

func (n *Node) signal(ctx context.Context, s syscall.Signal) error {
	if !n.Up() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	if err := n.proc.signal(ctx, s); err != nil {
		return fmt.Errorf("node %s: %w", n.Name, err)
	}
	return nil
}

// Usage returns what the process has used since its start.
func (n *Node) Usage() (Usage, error) {
	if !n.Up() {
		return Usage{}, fmt.Errorf("node %s does not run", n.Name)
	}
	return usageOf(n.proc.cmd.Process.Pid)
}

// LogTail returns the last lines of the log, each indented.
func (n *Node) LogTail(lines int) string {
	raw, err := os.ReadFile(n.Log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(raw)), "\n")
	return "    " + strings.Join(all[max(0, len(all)-lines):], "\n    ")
}
