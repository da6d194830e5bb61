//go:build linux

package damage

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
)

// needsFileInUse leaves out the snapshots, which a running node only replaces.
func needsFileInUse(v *victim) string {
	if strings.Contains(strings.TrimPrefix(v.path, filepath.Dir(v.mounts[0])), "/snapshot") {
		return "a running node does not depend on its snapshots"
	}
	return needsBytes(v)
}

func zeroBytes(v *victim) error { return writeAt(v.path, 0, make([]byte, sizeOf(v.path))) }

// startBeforeDamage starts the intact nodes for a live damage, and gives them writes that are only in their logs.
func (t *trial) startBeforeDamage(ctx context.Context) error {
	if err := t.startNodes(ctx); err != nil {
		return err
	}
	if err := t.await(ctx, patience, t.checkStatuses); err != nil {
		return fmt.Errorf("before the damage: %w", err)
	}
	return t.putLiveProbe(ctx)
}

// putLiveProbe stores an object that needs a value file, and remembers it if it is acknowledged.
func (t *trial) putLiveProbe(ctx context.Context) error {
	id := uint64(time.Now().UnixNano())
	w := write{objectName(fmt.Sprint(probeBucket, "/", id)), content.Content{ID: id, Size: 8 << 10}}
	err := w.send(ctx, t.damaged[0].client)
	if err == nil {
		t.liveProbes = append(t.liveProbes, w)
	}
	return err
}

// watchLiveDamage checks what the running nodes do about a damage. After one that destroys bytes, it restarts them,
// because many files are read only at a start.
func (t *trial) watchLiveDamage(ctx context.Context) error {
	_ = t.putLiveProbe(ctx) // the node may refuse it
	if t.kind.lossless {
		t.checkBareMountPoints(ctx)
		return nil
	}

	if err := t.leaveRunning(ctx); err != nil {
		return err
	}
	for _, m := range t.damaged {
		copies, _ := filepath.Glob(m.dir + "/disk?/snapshot/node/*")
		for _, path := range copies {
			if text, err := os.ReadFile(path); err == nil && strings.Contains(string(text), "\x00") {
				t.violate(1, "the damage has reached the copy of %s on a block disk", filepath.Base(path))
			}
		}
		if err := m.Stop(ctx); m.Running() { // a damaged node may exit with an error
			return err
		}
	}
	for _, m := range t.damaged {
		if err := m.start(); err != nil {
			return err
		}
	}
	return t.awaitStarts(ctx)
}

// checkBareMountPoints checks that a node stops without its data directory, and leaves nothing in its place.
func (t *trial) checkBareMountPoints(ctx context.Context) {
	if t.cell.Target != targetDataDir {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, m := range t.damaged {
		err := cluster.Poll(ctx, pollInterval, func() error {
			if m.Running() {
				return fmt.Errorf("%s goes on running without its data directory", m.Name)
			}
			return nil
		})
		if err != nil {
			t.violate(1, "%v", err)
		}
		if entries, _ := os.ReadDir(m.DataDir); len(entries) > 0 {
			t.violate(1, "%s has written %s to the bare mount point", m.Name, entries[0].Name())
		}
	}
}

// checkLiveProbes checks rule 4 for the writes that were acknowledged around a lossless damage.
func (t *trial) checkLiveProbes(ctx context.Context) error {
	if !t.kind.lossless || len(t.Violations) > 0 {
		return nil
	}
	for _, w := range t.liveProbes {
		if stored, err := readObject(ctx, t.damaged[0].client, w.name); stored != w.content {
			t.violate(4, "the acknowledged object %s is lost: %v", w.name, err)
		}
	}
	return nil
}
