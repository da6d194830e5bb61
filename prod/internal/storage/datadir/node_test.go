package datadir

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/layout"
	"granary/core/service/nodeinfo"
	"granary/prod/internal/config"
	"granary/sim/paniclog"
	"granary/sim/testtier"
)

// The tests of this package run real nodes, and look at their storage from the inside. Package daemon imports this one,
// so only an external test file can import it: daemon_test.go sets StartDaemon.
var StartDaemon func(context.Context, NodeOptions) (*RunningDaemon, error)

// NodeOptions holds the fields of daemon.Options that these tests use.
type NodeOptions struct {
	Config  config.Config
	Dev     bool
	Init    config.Init
	Version string
	Log     io.Writer
	Tuning  Tuning
}

// RunningDaemon holds the parts of a daemon.Daemon that these tests use.
type RunningDaemon struct {
	*Storage
	S3URL, KeyID, Secret string
	Run                  func(context.Context) error
	StopWithShortTimeout func() error
	DialAdmin            func(context.Context) (net.Conn, error)
}

// testNode is a running node.
type testNode struct {
	*RunningDaemon
	opts      NodeOptions
	startTime time.Time
}

// devBucket is the bucket of a --dev store.
const devBucket = "demo"

// options are those of a --dev store in a folder, on free ports, that does not wait for the disk.
func options(folder string) NodeOptions {
	c := config.Default()
	c.Data.Dir, c.S3.Listen = folder, "127.0.0.1:0"
	c.Data.Fsync, c.Metadata.Fsync = false, false
	return NodeOptions{Config: c, Dev: true, Version: "test", Log: &logBuffer{}}
}

func tryStart(ctx context.Context, opts NodeOptions) (*testNode, error) {
	began := time.Now()
	d, err := StartDaemon(ctx, opts)
	if err != nil {
		return nil, err
	}
	return &testNode{RunningDaemon: d, opts: opts, startTime: began}, nil
}

// start starts a node that the end of the test stops.
func start(t testing.TB, opts NodeOptions) *testNode {
	t.Helper()
	testtier.SkipSlow(t, "TestEncryption", "TestSnapshots")
	d, err := tryStart(context.Background(), opts)
	if err != nil {
		t.Fatalf("%v\n%v", err, opts.Log)
	}
	t.Cleanup(func() {
		d.StopWithShortTimeout()
		if err := paniclog.Check(fmt.Sprint(opts.Log)); err != nil {
			t.Error(err)
		}
	})
	return d
}

// startUnjoined starts a node that belongs to no cluster, and takes snapshots only on request.
func startUnjoined(t *testing.T) *testNode {
	opts := options(t.TempDir())
	opts.Dev = false
	opts.Config.Peers.Listen = "127.0.0.1:0"
	opts.Config.Metadata.SnapshotEvery = 0
	return start(t, opts)
}

// startThreeNodes starts a cluster with three replicas. changes get the number of each node and its configuration.
func startThreeNodes(t *testing.T, changes ...func(int, *config.Config)) [3]*testNode {
	t.Helper()
	return startThreeNodesWith(t, layout.DefaultParams(), changes...)
}

func startThreeNodesWith(t *testing.T, params layout.Params, changes ...func(int, *config.Config)) [3]*testNode {
	t.Helper()
	var ds [3]*testNode
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	for i := range ds {
		opts := options(t.TempDir())
		opts.Dev, opts.Config.Peers.Listen = false, "127.0.0.1:0"
		for _, change := range changes {
			change(i, &opts.Config)
		}
		ds[i] = start(t, opts)
		role := layout.Role{Node: ds[i].env.Self(), Zone: layout.ZoneName("abc"[i : i+1]), Capacity: 1 << 40}
		c := ds[i].node.Cluster()
		if i == 0 {
			if err := c.Joiner().Bootstrap(ctx, params, role); err != nil {
				t.Fatal(err)
			}
			continue
		}
		token, err := ds[0].node.Cluster().Inviter().NewJoinToken(ctx)
		if err == nil {
			err = c.Joiner().JoinWith(ctx, token, role)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, d := range ds {
		for d.node.Ready() != nil {
			if d.env.Sleep(ctx, 10*time.Millisecond) != nil {
				t.Fatal(d.node.Ready())
			}
		}
	}
	return ds
}

// awaitStop waits until the node has stopped by itself, and returns the cause, or nil if it went on running.
func (d *testNode) awaitStop(t *testing.T) error {
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	return d.Run(ctx)
}

func (d *testNode) describe(ctx context.Context) (p nodeinfo.Process) {
	d.Describe(ctx, &p)
	return p
}

// runOffline inspects a data directory and runs a command on it, as the CLI does.
func runOffline[T any](ctx context.Context, opts Options, command func(*Inspection) (T, error)) (result T, err error) {
	in, err := Inspect(ctx, opts)
	if err != nil {
		return result, err
	}
	defer in.Close()
	return command(in)
}

func runCheck(ctx context.Context, c config.Config, opts CheckOptions) (*CheckResult, error) {
	return runOffline(ctx, Options{Config: c}, func(in *Inspection) (*CheckResult, error) {
		return in.Check(ctx, opts)
	})
}

// runRestore restores a snapshot, whether or not the node has replicas.
func runRestore(ctx context.Context, c config.Config, name string) (RestoreResult, error) {
	return runOffline(ctx, Options{Config: c}, func(in *Inspection) (RestoreResult, error) {
		return in.RestoreSnapshot(ctx, name, RestoreOptions{LastResort: true})
	})
}

func runRestoreWithoutFlag(ctx context.Context, c config.Config, name string) (RestoreResult, error) {
	return runOffline(ctx, Options{Config: c}, func(in *Inspection) (RestoreResult, error) {
		return in.RestoreSnapshot(ctx, name, RestoreOptions{})
	})
}

func runReset(ctx context.Context, c config.Config, confirmed bool) (ResetResult, error) {
	return runOffline(ctx, Options{Config: c}, func(in *Inspection) (ResetResult, error) {
		return in.ResetNode(ctx, confirmed)
	})
}

func runRelease(ctx context.Context, c config.Config, confirmed bool) (bool, error) {
	return runOffline(ctx, Options{Config: c, Depth: RecordsOnly}, func(in *Inspection) (bool, error) {
		return in.ReleaseHold(ctx, confirmed)
	})
}

func runAdopt(c config.Config, path string) error {
	_, err := runOffline(context.Background(), Options{Config: c}, func(in *Inspection) (any, error) {
		return nil, in.AdoptDisk(path, false)
	})
	return err
}

func runConfigCheck(ctx context.Context, opts NodeOptions) error {
	_, err := runOffline(ctx, Options{Config: opts.Config, Version: opts.Version, Depth: WithoutStore},
		func(in *Inspection) (any, error) { return nil, in.CheckNextStart(ctx) })
	return err
}

// waitMax bounds every wait of these tests. A sound run never reaches it.
const waitMax = 20 * time.Second

// logBuffer is a log that may be written while it is read.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// s3Client returns an S3 client for a --dev store.
func s3Client(t testing.TB, d *testNode) *minio.Client {
	t.Helper()
	c, err := minio.New(strings.TrimPrefix(d.S3URL, "http://"), &minio.Options{
		Creds:  credentials.NewStaticV4(d.KeyID, d.Secret, ""),
		Region: "us-east-1",
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// overSocket returns an HTTP client of the admin socket.
func overSocket(d *testNode) *http.Client {
	return &http.Client{
		Timeout: waitMax,
		Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return d.DialAdmin(ctx)
			},
		},
	}
}

func get(t *testing.T, c *http.Client, url string) (int, string) {
	t.Helper()
	resp, err := c.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}
