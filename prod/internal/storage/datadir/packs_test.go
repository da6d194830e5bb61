package datadir

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/job"
	"granary/core/store/block"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/pack"
	"granary/sim/testtier"
)

// A new node writes packs, and erases nothing while it has a hold or they have hard links.
func TestPacksInRunningNode(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	if !pack.IsSupported(base) {
		t.Skip("the file system does not suit packs")
	}
	d := start(t, options(filepath.Join(base, "data")))
	defer d.StopWithShortTimeout()
	ctx := t.Context()
	h := block.Hash{1}
	content := []byte("to be deleted")
	disk := fileDisk(d.disk.MemberDisks()[0])
	mustSucceed(t, disk.Write(ctx, h, content))
	blocks, err := diskfs.LocateBlocks(d.dir.filePath(blocksName))
	if err != nil || len(blocks) != 1 || blocks[0].Offset == 0 {
		t.Fatalf("the blocks are %v, %v", blocks, err)
	}
	type state struct {
		isReadable bool // the content is still in the pack
		warnings   int
	}
	expect := func(when string, want state) {
		t.Helper()
		mustSucceed(t, disk.Maintain(ctx))
		raw, _ := os.ReadFile(blocks[0].Path)
		if bytes.Contains(raw, content) != want.isReadable || len(d.packWarnings()) != want.warnings {
			t.Errorf("%s: want %+v, got the warnings %v", when, want, d.packWarnings())
		}
	}

	mustSucceed(t, d.hold.begin(nil, false), disk.Remove(ctx, h))
	expect("during a hold", state{isReadable: true, warnings: 0})
	link := filepath.Join(base, "link")
	mustSucceed(t, os.Link(blocks[0].Path, link), d.hold.release())
	expect("with a link", state{isReadable: true, warnings: 1})
	mustSucceed(t, os.Remove(link))
	expect("afterwards", state{isReadable: false, warnings: 0})
}

// The job shows what compaction has left to move, and its pause stops compaction.
func TestPackCompactionJob(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	if !pack.IsSupported(base) {
		t.Skip("the file system does not suit packs")
	}
	d := start(t, options(filepath.Join(base, "data")))
	d.node.Jobs().Find("pack-compaction").Pause() // the test runs the steps of its own maintainer instead
	m := d.newPackMaintainers(job.NewRegistry(d.env))[0]

	// The active pack is compacted once it has 64 MiB of garbage.
	ctx := t.Context()
	disk := fileDisk(d.disk.MemberDisks()[0])
	content := make([]byte, 1<<20)
	mustSucceed(t, disk.Write(ctx, block.Hash{0xff}, content))
	for i := range byte(65) {
		mustSucceed(t, disk.Write(ctx, block.Hash{i}, content), disk.Remove(ctx, block.Hash{i}))
	}

	m.job.Pause()
	m.runStep(ctx)
	paused := m.job.State()
	if paused.Done != 0 || paused.Total>>20 != 1 || disk.CompactionBacklog() != paused.Total {
		t.Fatalf("during the pause, %d bytes are left, and the job has %+v", disk.CompactionBacklog(), paused)
	}
	m.job.Resume()
	m.runStep(ctx)
	if s := m.job.State(); s.Done != paused.Total || s.Total != paused.Total || s.Error != "" {
		t.Errorf("after the pause, %d bytes are left, and the job has %+v", disk.CompactionBacklog(), s)
	}
}

// A paused job cannot notice that the cause of its warning is gone, so the remedy includes its resumption.
func TestStalledCompactionNamesPause(t *testing.T) {
	d := startUnjoined(t)
	d.node.Jobs().Find(compactionSpec.Name).Pause()
	d.compactionError.Set(bolt.ErrNoRoom)
	d.linkedGarbage.Store(1)
	list := d.compactionWarnings()
	if len(list) != 2 {
		t.Errorf("the warnings are %v", list)
	}
	for _, w := range list {
		if !strings.Contains(w.Text, "granary job resume metadata-compaction") {
			t.Errorf("the text is %q", w.Text)
		}
	}
}

func TestExplainCompactionPause(t *testing.T) {
	const byOperator = "an operator has paused the job"
	full := diskfs.Pause{Cause: "the disk is full"}
	for _, c := range []struct {
		isJobPaused, awaitsCompaction bool
		last                          diskfs.Pause
		wantCause                     string
	}{
		{awaitsCompaction: true},
		{awaitsCompaction: true, last: full, wantCause: full.Cause},
		{isJobPaused: true, last: full},
		{isJobPaused: true, awaitsCompaction: true, wantCause: byOperator},
		{isJobPaused: true, awaitsCompaction: true, last: full, wantCause: byOperator},
	} {
		if got := explainCompactionPause(c.isJobPaused, c.awaitsCompaction, c.last); got.Cause != c.wantCause {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

// A write that finds its pack deleted makes the node notice the loss of blocks that nobody reads.
func TestLostPackStartsSearch(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	if !pack.IsSupported(base) {
		t.Skip("the file system does not suit packs")
	}
	s := &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 100_000)}
	s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
		s.put(ctx, d, c)
		blocks, err := diskfs.LocateBlocks(d.dir.filePath(blocksName))
		mustSucceed(t, err, os.Remove(blocks[0].Path), d.disk.Write(ctx, block.Hash{1}, []byte("other")))
		for present := int64(len(blocks)); present > 0; {
			present, err = d.node.Blocks().Local.Index.CountPresent()
			mustSucceed(t, err, d.env.Sleep(ctx, 20*time.Millisecond))
		}
	})
}

// newStoreWithPack returns a stopped node with one object, and the path of its pack.
func newStoreWithPack(t *testing.T) (s *multiDiskStore, path string) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	if !pack.IsSupported(base) {
		t.Skip("the file system does not suit packs")
	}
	s = &multiDiskStore{t: t, opts: options(filepath.Join(base, "data")), data: make([]byte, 100_000)}
	s.run(s.put)
	blocks, err := diskfs.LocateBlocks(filepath.Join(base, "data", blocksName))
	mustSucceed(t, err)
	return s, blocks[0].Path
}

func TestUnreadablePackIsReported(t *testing.T) {
	s, path := newStoreWithPack(t)
	mustSucceed(t, os.Remove(path), os.Symlink(path, path))
	s.run(func(ctx context.Context, d *testNode, _ *minio.Client) {
		for isPresent := true; isPresent; {
			present, err := d.node.Blocks().Local.Index.CountPresent()
			mustSucceed(t, err, d.env.Sleep(ctx, 20*time.Millisecond))
			isPresent = present > 0
		}
		before := d.packWarnings().String()
		mustSucceed(t, os.Remove(path))
		if after := d.packWarnings(); !strings.Contains(before, "0000000001-*.pack") || len(after) > 0 {
			t.Errorf("warnings with the pack: %q, and without it: %q", before, after)
		}
	})
}

// logWatcher is a log that passes each line to a function.
type logWatcher func(line string)

func (w logWatcher) Write(line []byte) (int, error) {
	w(string(line))
	return len(line), nil
}

// An open without a time limit blocks on the index, here a named pipe, until the log has named its disk.
func TestSlowOpenIsLogged(t *testing.T) {
	s, path := newStoreWithPack(t)
	path = filepath.Join(filepath.Dir(path), "INDEX")
	mustSucceed(t, os.Remove(path), syscall.Mkfifo(path, 0o600))
	watched := options(t.TempDir())
	watched.Log = io.MultiWriter(watched.Log, logWatcher(func(line string) {
		isNamed := strings.Contains(line, "still opening") && strings.Contains(line, filepath.Dir(filepath.Dir(path)))
		if isNamed && os.Rename(path, path+".pipe") == nil {
			pipe, _ := os.OpenFile(path+".pipe", os.O_RDWR, 0)
			pipe.Close()
		}
	}))
	env := start(t, watched).env
	disks, err := runOffline(t.Context(), Options{Config: s.opts.Config}, func(in *Inspection) (*blockDisks, error) {
		in.tuning.DiskTimeout = 300 * time.Millisecond
		return in.openDisks(env, nil, nil)
	})
	mustSucceed(t, err)
	mustSucceed(t, disks.Close(), os.Remove(path+".pipe"))
}
