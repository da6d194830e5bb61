package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/netsim/loopback"
)

// Timeouts for node operations.
const (
	readyTimeout  = 30 * time.Second
	stableTimeout = 3 * time.Minute  // for a layout migration without data
	stopTimeout   = 40 * time.Second // the binary limits its own shutdown to 30 s
)

// Node is a granary process and its data directory. It is not safe for concurrent use.
type Node struct {
	Name    string
	Zone    string // empty for a --dev store
	DataDir string // path of the data directory
	LogFile string // path of the file that receives the process's output
	S3      string // host:port
	K2V     string // host:port
	// Peers is the host:port on which the node accepts connections from other nodes.
	Peers string

	binary string
	prefix []string // prepended to every command line
	env    []string
	cgroup string   // see Options.Cgroup
	proc   *process // nil until the node is first started

	serverArgs []string // the arguments of Start, if the program is MinIO
}

// newNode creates o.Folder if necessary and prepares a node on free ports, without starting it.
func newNode(o Options, name, zone string) (*Node, error) {
	if err := os.MkdirAll(o.Folder, 0o700); err != nil {
		return nil, err
	}
	ports, err := loopback.Reserve(3)
	if err != nil {
		return nil, err
	}
	return o.PrepareNode(NodeSpec{Name: name, Zone: zone, S3: ports[0], Peers: ports[1], K2V: ports[2]}), nil
}

// PrepareNode creates a Node from a spec, without starting it.
func (o Options) PrepareNode(p NodeSpec) *Node {
	n := &Node{
		Name:    p.Name,
		Zone:    p.Zone,
		DataDir: filepath.Join(o.Folder, p.Name),
		LogFile: filepath.Join(cmp.Or(o.LogFolder, o.Folder), p.Name+".log"),
		S3:      p.S3,
		K2V:     p.K2V,
		Peers:   p.Peers,
		binary:  o.Binary,
		prefix:  p.Prefix,
		cgroup:  o.Cgroup,
	}
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, "GRANARY_") && !strings.HasPrefix(e, "AWS_") {
			n.env = append(n.env, e)
		}
	}
	n.env = append(n.env, "GRANARY_DATA_DIR="+n.DataDir, "GRANARY_S3_LISTEN="+n.S3,
		"GRANARY_PEERS_LISTEN="+p.Peers, "GRANARY_K2V_LISTEN="+p.K2V, "GRANARY_NODE_NAME="+p.Name)
	n.env = append(n.env, o.Env...)
	return n
}

// Binary returns the path of the node's executable.
func (n *Node) Binary() string { return n.binary }

// SetBinary changes the executable used for subsequent commands and starts.
func (n *Node) SetBinary(path string) { n.binary = path }

// Env returns the environment of the node's commands. It sets the node's data directory and ports, and omits
// inherited GRANARY_ and AWS_ variables.
func (n *Node) Env() []string { return slices.Clone(n.env) }

// newCommand returns a command that runs the binary with the node's environment, which sets its data
// directory and ports.
func (n *Node) newCommand(args ...string) *exec.Cmd {
	line := append(append(slices.Clone(n.prefix), n.binary), args...)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env, cmd.Dir = n.env, filepath.Dir(n.DataDir)
	return cmd
}

// RunCommand runs the binary with the given arguments in the node's environment, waits for it to exit, and returns
// its standard output. On failure, the error includes its standard error.
func (n *Node) RunCommand(ctx context.Context, args ...string) (string, error) {
	plain := n.newCommand(args...)
	cmd := exec.CommandContext(ctx, plain.Path, plain.Args[1:]...)
	cmd.Env = plain.Env
	cmd.Dir = plain.Dir
	cmd.SysProcAttr = DieWithParent()
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(string(exit.Stderr)))
	}
	if err != nil {
		return string(out), fmt.Errorf("%s %s: %w", filepath.Base(n.binary), strings.Join(args, " "), err)
	}
	return string(out), nil
}

// StartProcess starts the node with a command that serves in the foreground, such as init, join or server.
func (n *Node) StartProcess(args ...string) error {
	if n.Running() {
		return fmt.Errorf("node %s is already running", n.Name)
	}
	cmd := n.newCommand(args...)
	if n.cgroup != "" {
		cmd.Path = "/bin/sh"
		cmd.Args = append([]string{"sh", "-c", `echo $$ > "$0/cgroup.procs" && exec "$@"`, n.cgroup}, cmd.Args...)
	}
	var err error
	n.proc, err = startLogged(cmd, n.LogFile)
	if err != nil {
		return fmt.Errorf("start of %s: %w", n.Name, err)
	}
	return nil
}

// Running reports whether the node's process is running.
func (n *Node) Running() bool { return n.proc != nil && !n.proc.hasExited() }

// PID returns the ID of the node's last process. The node must have been started.
func (n *Node) PID() int { return n.proc.cmd.Process.Pid }

// ExitCode returns the exit code of the node's last process, or -1 if that is running or was killed by a signal.
func (n *Node) ExitCode() int {
	if n.proc == nil || n.Running() {
		return -1
	}
	return n.proc.cmd.ProcessState.ExitCode()
}

// Restart starts a stopped node, waits until it is ready, and returns the startup time.
func (n *Node) Restart(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	if err := n.Start(); err != nil {
		return 0, err
	}
	err := n.WaitReady(ctx)
	return time.Since(began), err
}

// ReplaceDisk stops the node, deletes its blocks, and restarts it with an empty block directory at the path
// disk.
func (n *Node) ReplaceDisk(ctx context.Context, disk string) error {
	if err := n.Stop(ctx); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(n.DataDir, "blocks")); err != nil {
		return err
	}
	// Without this marker, the node takes a folder on its own file system for a disk that is not mounted.
	if err := os.MkdirAll(filepath.Join(disk, "allow-unmounted"), 0o700); err != nil {
		return err
	}
	n.Setenv("GRANARY_DATA_DISKS=" + disk)
	_, err := n.Restart(ctx)
	return err
}

// Start starts a stopped node without waiting for it. A node becomes ready only once it can reach a quorum.
func (n *Node) Start() error {
	if n.serverArgs != nil {
		return n.StartProcess(n.serverArgs...)
	}
	args := []string{"server"}
	if n.Zone == "" {
		args = append(args, "--dev")
	}
	return n.StartProcess(args...)
}

// WaitReady polls /readyz until the node is ready. It fails at once if the process ends.
func (n *Node) WaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return n.awaitCondition(ctx, "be ready", func() error { return n.CheckReady(ctx) })
}

// pollInterval is the interval between checks of a node's state.
const pollInterval = 20 * time.Millisecond

// awaitCondition polls f until it succeeds, the context ends or the process exits. The error includes the end
// of the node's log.
func (n *Node) awaitCondition(ctx context.Context, what string, f func() error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err := Poll(ctx, pollInterval, func() error {
		if !n.Running() {
			cancel(errors.New("process exited"))
		}
		return f()
	})
	if err != nil {
		return fmt.Errorf("node %s did not %s: %w\n%s", n.Name, what, err, n.LogTail(10))
	}
	return nil
}

// errNotReady means that a node responds but is not yet ready to serve requests.
var errNotReady = errors.New("not ready")

// Setenv adds a KEY=value pair to the environment of subsequent commands and starts.
func (n *Node) Setenv(keyValue string) { n.env = append(n.env, keyValue) }

// Unsetenv undoes the calls of Setenv for a key.
func (n *Node) Unsetenv(key string) {
	n.env = slices.DeleteFunc(n.env, func(kv string) bool { return strings.HasPrefix(kv, key+"=") })
}

// CheckReady requests /readyz once over the admin socket in the data directory, and returns nil if the node is
// ready.
func (n *Node) CheckReady(ctx context.Context) error {
	code, text, err := n.adminGet(ctx, "/readyz", 1<<10, pollTimeout)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("%w: %d %s: %s", errNotReady, code, http.StatusText(code), strings.TrimSpace(text))
	}
	return err
}

// pollStatus returns the node's status without the usage of the buckets, which would cost further round trips.
func (n *Node) pollStatus(ctx context.Context) (status statusapi.Status, err error) {
	err = admin.GetStatus.Call(ctx, n.AdminClient(pollTimeout), statusapi.StatusQuery{Brief: true}, &status)
	return status, err
}

// checkConnected returns nil if the node is connected to all other nodes.
func (n *Node) checkConnected(ctx context.Context) error {
	status, err := n.pollStatus(ctx)
	if err != nil {
		return err
	}
	for _, other := range status.Nodes {
		if !other.Self && !other.Connected {
			return fmt.Errorf("not connected to %s", other.Name)
		}
	}
	return nil
}

// CheckLayoutStable returns nil if the node reports no layout migration in progress.
func (n *Node) CheckLayoutStable(ctx context.Context) error {
	status, err := n.pollStatus(ctx)
	if err == nil && status.Cluster != nil && status.Cluster.Migration != nil {
		err = fmt.Errorf("the layout is not stable at %s: %+v", n.Name, *status.Cluster.Migration)
	}
	return err
}

// Metrics returns the node's metrics in the text format of Prometheus.
func (n *Node) Metrics(ctx context.Context) (string, error) {
	code, text, err := n.adminGet(ctx, "/metrics", 1<<22, readyTimeout)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("metrics of %s: status %d", n.Name, code)
	}
	return text, err
}

// adminSocket is a route.Client for the socket in a node's data directory.
type adminSocket struct {
	node    *Node
	timeout time.Duration
}

// pollTimeout limits the requests with which the state of a node is polled. For its status, a node asks its
// peers, and a round trip through a congested uplink takes seconds.
const pollTimeout = 15 * time.Second

// AdminClient returns a client of the node's admin API that has all rights. timeout limits each request.
func (n *Node) AdminClient(timeout time.Duration) route.Client { return adminSocket{n, timeout} }

// String implements route.Client.
func (s adminSocket) String() string { return s.node.Name }

// Send implements route.Client.
func (s adminSocket) Send(r *http.Request) (*http.Response, error) {
	client := http.Client{
		Timeout: s.timeout,
		Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				var d net.Dialer
				return d.DialContext(ctx, "unix", filepath.Join(s.node.DataDir, "admin.sock"))
			},
		},
	}
	r.URL.Scheme, r.URL.Host = "http", "admin"
	return client.Do(r)
}

// adminGet returns the status and text of a response from the admin socket.
func (n *Node) adminGet(ctx context.Context, path string, maxBytes int64, timeout time.Duration) (
	code int, text string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, path, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := n.AdminClient(timeout).Send(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxBytes))
	return resp.StatusCode, string(raw), err
}

// Kill terminates the process with SIGKILL to simulate a crash, and waits for it to exit.
func (n *Node) Kill(ctx context.Context) error { return n.signalAndWait(ctx, syscall.SIGKILL) }

// Signal sends a signal to the process without waiting for it to exit.
func (n *Node) Signal(s syscall.Signal) error {
	if !n.Running() {
		return fmt.Errorf("node %s is not running", n.Name)
	}
	return n.proc.cmd.Process.Signal(s)
}

// WaitExit waits up to timeout for the process to exit on its own, and reports whether it did.
func (n *Node) WaitExit(ctx context.Context, timeout time.Duration) bool {
	if n.proc == nil {
		return true
	}
	select {
	case <-n.proc.done:
		return true
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	return false
}

// Stop terminates the process with SIGTERM, and returns an error if it does not exit cleanly.
func (n *Node) Stop(ctx context.Context) error {
	if err := n.signalAndWait(ctx, syscall.SIGTERM); err != nil {
		return err
	}
	if n.proc != nil && n.proc.err != nil {
		return fmt.Errorf("node %s did not exit cleanly: %w\n%s", n.Name, n.proc.err, n.LogTail(10))
	}
	return nil
}

func (n *Node) signalAndWait(ctx context.Context, s syscall.Signal) error {
	if !n.Running() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	if err := n.proc.signalAndWait(ctx, s); err != nil {
		return fmt.Errorf("node %s: %w", n.Name, err)
	}
	return nil
}

// Usage returns the CPU time and memory used by the running process.
func (n *Node) Usage() (ResourceUsage, error) {
	if !n.Running() {
		return ResourceUsage{}, fmt.Errorf("node %s is not running", n.Name)
	}
	return processUsage(n.proc.cmd.Process.Pid)
}

// LogTail returns the last lines of the log, each indented.
func (n *Node) LogTail(lines int) string {
	raw, err := os.ReadFile(n.LogFile)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(raw)), "\n")
	return "    " + strings.Join(all[max(0, len(all)-lines):], "\n    ")
}

// CheckSuspended returns nil if all threads of the process have stopped after a SIGSTOP, or if it has exited. It reads
// /proc, so it needs Linux.
func (n *Node) CheckSuspended() error {
	paths, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", n.proc.cmd.Process.Pid))
	for _, path := range paths {
		if stat, err := os.ReadFile(path); err == nil && !strings.Contains(string(stat), ") T ") {
			return fmt.Errorf("node %s is still running", n.Name)
		}
	}
	return err
}
