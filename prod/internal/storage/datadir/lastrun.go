package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/rt"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/system/durable"
)

// lastRun is the content of the file LASTRUN: a state that the metadata store has durably reached. It reveals an older
// copy of the store and a lost log, and gives the size of the cluster when the store is unreadable.
//
// The file may lag behind the store, but is never ahead of it. Version 0.1.0 can therefore ignore it, and a missing or
// damaged file merely reads as the zero value.
type lastRun struct {
	cluster []byte // the cluster's ID
	store   []byte // the store's ID
	boot    uint64 // the number of its starts
	log     bolt.LogState

	hasPeers, hasReplicas, isOnlySource bool // see membership.StoreMembership

	// blockDir is where a single block disk was last found, absolute or relative to the data directory. It is empty if
	// the node used data.disks, or a version up to 0.2.0, which ignores this line.
	blockDir string
	// mounts maps the absolute path of each block directory to the mount point under which its disk was last online.
	mounts map[string]string
}

const lastRunFormat = "cluster %x\nstore %x\nboot %d\nlog %d %d %d %d\npeers %t\nreplicas %t\n"

const blockDirPrefix = "block-dir "

// onlySourceLine follows the block directory if isOnlySource is set. Versions up to 0.3.0 ignore it.
const onlySourceLine = "only-source\n"

// logEndLineFormat is the format of the next line, which is absent if log.End is 0. Versions up to 0.7.0 ignore it.
const logEndLineFormat = "log-end %d\n"

// mountLineFormat is the format of an entry of lastRun.mounts. These lines end the file.
const mountLineFormat = "mount %q %q\n"

func (r lastRun) isInCluster() bool { return len(r.cluster) > 0 }

func (r lastRun) encode() string {
	text := fmt.Sprintf(lastRunFormat, r.cluster, r.store, r.boot, r.log.ID, r.log.Segment, r.log.Sizes[0],
		r.log.Sizes[1], r.hasPeers, r.hasReplicas) + blockDirPrefix + r.blockDir + "\n"
	if r.isOnlySource {
		text += onlySourceLine
	}
	if r.log.End > 0 {
		text += fmt.Sprintf(logEndLineFormat, r.log.End)
	}
	for _, path := range slices.Sorted(maps.Keys(r.mounts)) {
		text += fmt.Sprintf(mountLineFormat, path, r.mounts[path])
	}
	return text
}

func readLastRun(dir string) (r lastRun) {
	text, _ := readChecksummedFile(filepath.Join(dir, lastRunName))
	_, err := fmt.Sscanf(text, lastRunFormat, &r.cluster, &r.store, &r.boot, &r.log.ID, &r.log.Segment,
		&r.log.Sizes[0], &r.log.Sizes[1], &r.hasPeers, &r.hasReplicas)
	if err != nil {
		return lastRun{}
	}
	_, rest, _ := strings.Cut(text, "\n"+blockDirPrefix)
	r.blockDir, rest, _ = strings.Cut(rest, "\n")
	r.isOnlySource = strings.HasPrefix(rest, onlySourceLine)

	r.mounts = map[string]string{}
	for line := range strings.Lines(rest) {
		var path, mount string
		if _, err := fmt.Sscanf(line, mountLineFormat, &path, &mount); err == nil {
			r.mounts[path] = mount
		}
		_, _ = fmt.Sscanf(line, logEndLineFormat, &r.log.End) // any other line leaves it unchanged
	}
	return r
}

func formatChecksum(text string) string {
	return fmt.Sprintf("checksum %08x\n", crc32.ChecksumIEEE([]byte(text)))
}

// writeChecksummedFile durably writes a text after a line with its checksum.
func writeChecksummedFile(path, text string) error {
	return writeDurable(path, formatChecksum(text)+text)
}

// readChecksummedFile returns the text that writeChecksummedFile has written, unless the file is missing or damaged.
func readChecksummedFile(path string) (text string, ok bool) {
	raw, err := os.ReadFile(path)
	sum, text, _ := strings.Cut(string(raw), "\n")
	if err != nil || sum+"\n" != formatChecksum(text) {
		return "", false
	}
	return text, true
}

// runRecorder keeps the file LASTRUN up to date. It is not safe for concurrent use.
type runRecorder struct {
	path     string
	store    *bolt.Store
	blockDir string // see lastRun
	saved    lastRun
	cached   atomic.Pointer[cachedSummary]
}

// cachedSummary is a summary of the store that includes at least the given number of commits.
type cachedSummary struct {
	summary node.StoreSummary
	commits int64
}

// readSummary returns the summary of the store, which it decodes again only after a commit.
func (r *runRecorder) readSummary() (summary node.StoreSummary, err error) {
	commits := r.store.Stats().Commits
	err = r.store.View(func(reader kv.Reader) (err error) { // View reports a failed store
		if cached := r.cached.Load(); cached != nil && cached.commits == commits {
			summary = cached.summary
			return nil
		}
		summary, err = node.ReadStoreSummary(reader)
		return err
	})
	if err == nil {
		r.cached.Store(&cachedSummary{summary, commits})
	}
	return summary, err
}

// readState returns the current state of the store.
func (r *runRecorder) readState() (now lastRun, summary node.StoreSummary, err error) {
	now.log, now.blockDir = r.store.LogState(), r.blockDir
	summary, err = r.readSummary()
	if len(summary.Cluster) > 0 {
		now.cluster = summary.Cluster
		now.store = summary.Store
		now.boot = summary.Boot
		now.hasPeers = summary.HasPeers
		now.hasReplicas = summary.HasReplicas
		now.isOnlySource = summary.IsOnlySource
	}

	// Other replicas notice lost commits, and the node then repairs itself. That is better than a refusal to start.
	if now.hasReplicas && !now.isOnlySource {
		now.log.End = 0
	}
	return now, summary, err
}

// saveIfChanged writes the file. A node without a cluster has nothing to lose, and writes nothing.
// checkPresence is dataDir.checkPresence.
func (r *runRecorder) saveIfChanged(now lastRun, checkPresence func() error) error {
	if !now.isInCluster() || r.saved.encode() == now.encode() {
		return nil
	}

	// The directory is opened before it is checked, so that an unmount after the check cannot redirect the write.
	dir, err := durable.OpenDir(filepath.Dir(r.path))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := checkPresence(); err != nil {
		return err
	}

	text := now.encode()
	err = writeDurableIn(dir, r.path, formatChecksum(text)+text)
	if err == nil {
		r.saved = now
	}
	return err
}

// NoteChange has LASTRUN and the recovery hold updated now, instead of at the next interval. It does not block.
func (st *Storage) NoteChange() {
	select {
	case st.storeChanged <- struct{}{}:
	default:
	}
}

// watchStoreLoop keeps LASTRUN and the recovery hold in step with the store.
func (st *Storage) watchStoreLoop(ctx context.Context) error {
	for failing := false; ; {
		err := st.watchStore()
		if err != nil && !failing && ctx.Err() == nil {
			st.log.Warn("cannot record the state of the metadata store", "err", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			// The commands for a stopped node should know of a cluster or a disk that was new in the last interval.
			_ = st.watchStore() // the file may lag behind
			return nil
		case <-time.After(rt.UntilTick(st.env, st.dir.tuning.ReportInterval)):
		case <-st.storeChanged:
		}
	}
}

func (st *Storage) watchStore() error {
	st.watchMu.Lock()
	defer st.watchMu.Unlock()

	// The setting may be wrong, so it replaces the recorded directory only once the disk has been found there.
	if c := st.opts.Config.Data; len(c.Disks) == 0 && st.disk.MemberDisks()[0].IsOnline() {
		st.recorder.blockDir = cmp.Or(c.BlockDir, blocksName)
	}
	now, summary, err := st.recorder.readState()
	if err != nil {
		return err
	}
	now.mounts = st.listMountPoints()

	// Reading the store can take long, and a file on a bare mount point would hide that the directory is unmounted.
	if err := st.dir.checkPresence(); err != nil {
		return err
	}
	return errors.Join(st.updateHold(summary), st.recorder.saveIfChanged(now, st.dir.checkPresence))
}

// listMountPoints returns the value of lastRun.mounts. A disk that has not been opened keeps its former entry.
func (st *Storage) listMountPoints() map[string]string {
	mounts := map[string]string{}
	maps.Copy(mounts, st.dir.lastRun.mounts)
	for _, m := range st.disk.MemberDisks() {
		if disk := fileDisk(m); disk != nil && disk.MountPoint() != "" {
			mounts[absolutePath(m.Name)] = disk.MountPoint()
		}
	}
	return mounts
}
