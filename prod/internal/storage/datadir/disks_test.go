package datadir

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/diskfs"
	"granary/sim/testtier"
)

// multiDiskStore is a --dev store that runs with one disk or several.
type multiDiskStore struct {
	t    *testing.T
	opts NodeOptions
	data []byte
}

// run starts the store, lets f use it, and stops it.
func (s *multiDiskStore) run(f func(ctx context.Context, d *testNode, c *minio.Client)) {
	s.t.Helper()
	d, err := tryStart(context.Background(), s.opts)
	if err != nil {
		s.t.Fatalf("%v\n%v", err, s.opts.Log)
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	f(ctx, d, s3Client(s.t, d))
	if err := d.StopWithShortTimeout(); err != nil {
		s.t.Error(err)
	}
}

// put stores an object of twelve blocks.
func (s *multiDiskStore) put(ctx context.Context, d *testNode, c *minio.Client) {
	s.t.Helper()
	if _, err := c.PutObject(ctx, devBucket, "large", bytes.NewReader(s.data), int64(len(s.data)),
		minio.PutObjectOptions{}); err != nil {
		s.t.Fatal(err)
	}
}

// want reads the object and compares it.
func (s *multiDiskStore) want(ctx context.Context, d *testNode, c *minio.Client) {
	s.t.Helper()
	o, err := c.GetObject(ctx, devBucket, "large", minio.GetObjectOptions{})
	if err != nil {
		s.t.Fatal(err)
	}
	defer o.Close()
	if got, err := io.ReadAll(o); err != nil || !bytes.Equal(got, s.data) {
		s.t.Errorf("%d bytes of %d, %v", len(got), len(s.data), err)
	}
}

// settle waits until the node has compared the names on its disks after a change.
func (s *multiDiskStore) settle(ctx context.Context, d *testNode) repairapi.ScrubStatus {
	s.t.Helper()
	for {
		var scrubs repairapi.ScrubStatus
		if code, text := get(s.t, overSocket(d), "http://x/v1/scrub"); code != 200 {
			s.t.Fatal(code, text)
		} else if err := json.Unmarshal([]byte(text), &scrubs); err != nil {
			s.t.Fatal(err)
		}
		c := scrubs.Current
		hasEnded := c != nil && c.Ended != nil && c.Started.UnixMilli() >= d.startTime.UnixMilli()
		if hasEnded && (len(scrubs.Drains) == 0 || scrubs.Drains[0].State != "running") {
			return scrubs
		}
		select {
		case <-ctx.Done():
			s.t.Fatalf("%+v\n%v", scrubs.Current, s.opts.Log)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func countFiles(t *testing.T, disk string) int {
	t.Helper()
	list, err := diskfs.LocateBlocks(disk)
	if err != nil {
		t.Fatal(err)
	}
	return len(list)
}

// A node grows from one disk to three, loses one and gets it back, and drains another. It never writes to the
// wrong disk.
func TestSeveralDisks(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	a := filepath.Join(base, "data", "blocks")
	b := filepath.Join(base, "b")
	c := filepath.Join(base, "c")
	s := &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 12<<20)}
	for i := range s.data {
		s.data[i] = byte(i ^ i>>8 ^ i>>16 ^ i>>24)
	}
	s.run(func(ctx context.Context, d *testNode, cl *minio.Client) { s.put(ctx, d, cl) })

	s.opts.Config.Data.Disks = []string{a + "=1T", allowUnmounted(t, b) + "=1T", allowUnmounted(t, c) + "=1T"}
	s.run(func(ctx context.Context, d *testNode, cl *minio.Client) {
		moved := int64(0)
		for _, disk := range s.settle(ctx, d).Current.Disks {
			moved += disk.Moved
		}
		if moved == 0 || countFiles(t, b)+countFiles(t, c) != int(moved) || countFiles(t, a) != 12-int(moved) {
			t.Errorf("%d, %d and %d files, %d moved", countFiles(t, a), countFiles(t, b), countFiles(t, c), moved)
		}
		s.want(ctx, d, cl)
	})

	aside := filepath.Join(base, "aside")
	if err := os.Rename(c, aside); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(c, 0o700); err != nil { // the mount point
		t.Fatal(err)
	}
	s.run(func(_ context.Context, d *testNode, _ *minio.Client) {
		if !d.node.Blocks().Local.AwaitsDisk() {
			t.Error("the node does not wait for the disk to be mounted")
		}
	})
	s.opts.Tuning.AbsentDiskGrace = time.Millisecond
	s.run(func(ctx context.Context, d *testNode, cl *minio.Client) {
		var st statusapi.Status
		_, text := get(t, overSocket(d), "http://x/v1/status")
		if err := json.Unmarshal([]byte(text), &st); err != nil {
			t.Fatal(err)
		}
		if len(st.Storage.Disks) != 3 || !strings.Contains(st.Storage.Disks[2].Error, "check that it is mounted") ||
			!strings.Contains(st.Warnings.String(), "the disk at "+c) {
			t.Errorf("status %+v", st)
		}
		s.settle(ctx, d)
	})
	if left, err := os.ReadDir(c); err != nil || len(left) > 0 {
		t.Errorf("the empty mount point was written to: %v, %v", left, err)
	}

	if err := os.Remove(c); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(aside, c); err != nil {
		t.Fatal(err)
	}
	s.opts.Config.Data.Disks[0] = a + "=0"
	s.run(func(ctx context.Context, d *testNode, cl *minio.Client) {
		if drains := s.settle(ctx, d).Drains; len(drains) != 1 || drains[0].State != "finished" {
			t.Errorf("drains %+v", drains)
		}
		s.want(ctx, d, cl)
		if countFiles(t, a) != 0 || countFiles(t, b)+countFiles(t, c) != 12 {
			t.Errorf("%d, %d and %d files", countFiles(t, a), countFiles(t, b), countFiles(t, c))
		}
	})

	other := &multiDiskStore{t: t, opts: options(filepath.Join(base, "other"))}
	other.run(func(context.Context, *testNode, *minio.Client) {})
	for want, disks := range map[string][]string{
		"does not belong to this node": {b, c, filepath.Join(base, "other", "blocks")},
		"contains unrelated files":     {b, c, base},
		"list them":                    nil,
	} {
		s.opts.Config.Data.Disks = disks
		if d, err := tryStart(context.Background(), s.opts); err == nil {
			d.StopWithShortTimeout()
			t.Errorf("disks %q: started", disks)
		} else if !strings.Contains(err.Error(), want) {
			t.Errorf("disks %q: %v, want %q", disks, err, want)
		}
	}
}

// TestFullDiskIsReportedToPeers checks that a node's full disk appears in the status of the other nodes.
func TestFullDiskIsReportedToPeers(t *testing.T) {
	ds := startThreeNodes(t, func(node int, c *config.Config) {
		if node == 2 {
			c.Data.Reserve = 1 << 60
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	for _, d := range ds[:2] {
		for d.node.Cluster().Disks().DiskStateOf(ds[2].env.Self()) != membership.DisksFull|membership.NoRoomForRows {
			if d.env.Sleep(ctx, 10*time.Millisecond) != nil {
				t.Fatal("no other node shows the full disk")
			}
		}
		if s := d.node.Cluster().Disks().DiskStateOf(d.env.Self()); s != 0 {
			t.Errorf("its own disks: %d", s)
		}
	}
}

// TestAbsentDisks checks that Check reports each missing disk but no lost blocks, and that RestoreSnapshot
// fails.
func TestAbsentDisks(t *testing.T) {
	base, ctx := t.TempDir(), context.Background()
	s := &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 12<<20)}
	for i := range s.data {
		s.data[i] = byte(i ^ i>>8 ^ i>>16 ^ i>>24)
	}
	var disks []string
	for _, name := range []string{"a", "b", "c"} {
		disks = append(disks, filepath.Join(base, name))
		s.opts.Config.Data.Disks = append(s.opts.Config.Data.Disks, filepath.Join(base, name)+"=1T")
	}
	s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
		s.put(ctx, d, c)
		if err := newTestSnapshotter(d).takeSnapshot(ctx); err != nil {
			t.Fatal(err)
		}
	})
	away := 0
	for _, disk := range disks[1:] {
		away += countFiles(t, disk)
		if err := os.Rename(disk, disk+" aside"); err != nil {
			t.Fatal(err)
		}
	}
	found, err := runCheck(ctx, s.opts.Config, CheckOptions{Content: true})
	if err != nil || found.NoDisk || found.Faulty != 2 || away == 0 ||
		found.Blocks.Away != int64(away) {
		t.Fatalf("%+v, %v, %d away", found, err, away)
	}
	for i, disk := range disks[1:] {
		if !strings.Contains(found.Faults[i], disk) {
			t.Errorf("faults %q do not name %s", found.Faults, disk)
		}
	}
	name := listSnapshotNames(t, s.opts.Config.Data.Dir)[0]
	_, err = runRestore(ctx, s.opts.Config, name)
	if !errors.Is(err, ErrDisksMissing) || !strings.Contains(err.Error(), disks[1]) ||
		!strings.Contains(err.Error(), disks[2]) {
		t.Errorf("restore: %v", err)
	}
	if err := os.Rename(disks[0], disks[0]+" aside"); err != nil {
		t.Fatal(err)
	}
	found, err = runCheck(ctx, s.opts.Config, CheckOptions{Content: true})
	if err != nil || !found.NoDisk || found.Faulty != 1 {
		t.Fatalf("%+v, %v", found, err)
	}
	for _, disk := range disks {
		if !strings.Contains(found.Faults[0], disk) {
			t.Errorf("fault %q does not name %s", found.Faults[0], disk)
		}
		if err := os.Rename(disk+" aside", disk); err != nil {
			t.Fatal(err)
		}
	}
	if done, err := runRestore(ctx, s.opts.Config, name); err != nil || done.MissingBlocks != 0 {
		t.Errorf("restore with all of them: %+v, %v", done, err)
	}
	s.run(func(ctx context.Context, d *testNode, c *minio.Client) { s.want(ctx, d, c) })
}

// A node without a block disk cannot be part of a write quorum, so stopping another node would fail requests.
func TestStopCheckCountsALostDisk(t *testing.T) {
	ds := startThreeNodes(t, func(int, *config.Config) {})
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	lost, blocks := ds[2], filepath.Join(ds[2].dir.path, blocksName)
	if err := os.Rename(blocks, blocks+".away"); err != nil {
		t.Fatal(err)
	}
	expectStatusText(t, lost, "disk-failed", true) // a status also publishes the state of the disks
	state := lost.describe(ctx).DiskState()
	if state.AcceptsWrites() {
		t.Fatalf("the node accepts writes without its only disk: state %04b", state)
	}
	cluster := lost.node.Cluster()
	if cluster.Status().Needs.FailuresWithout(func(id rt.NodeID) bool { return id == ds[0].env.Self() }).IsZero() {
		t.Error("another node may stop")
	}
	expectStatusText(t, lost, `"requests are failing"`, false)
}
