//go:build linux

package damage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/core/service/verify"
)

// template is a cluster with all objects of the history, of which cells start copies. It is saved in three
// states: olderState, and one for each value of dimStop.
type template struct {
	Dir      string
	Nodes    int
	Settings settings // only dimEncryption and dimDisks are set
}

// olderState consists of images of the running machines, taken at different times.
const olderState = "older"

func newTemplate(parent string, nodes int, s settings) template {
	name := fmt.Sprintf("template-%d-%s-%s", nodes, s.value(dimEncryption), s.value(dimDisks))
	return template{
		Dir:      filepath.Join(parent, name),
		Nodes:    nodes,
		Settings: settings{dimEncryption: s[dimEncryption], dimDisks: s[dimDisks]},
	}
}

func (t template) machineDir(state string, index int) string {
	return filepath.Join(t.Dir, state, machineName(index))
}

func (t template) keyPath() string { return filepath.Join(t.Dir, "key.json") }

func (t template) readKey() (key cluster.AccessKey, err error) {
	text, err := os.ReadFile(t.keyPath())
	if err == nil {
		err = json.Unmarshal(text, &key)
	}
	return key, err
}

type templateBuilder struct {
	*site
	template template
}

// buildTemplate runs a cluster through an upgrade, snapshots and a crash, so that it has every kind of file.
func buildTemplate(ctx context.Context, j job) error {
	s, err := newSite(j, j.Template.Settings, false)
	if err != nil {
		return err
	}
	b := templateBuilder{s, j.Template}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for _, step := range []func(context.Context) error{
		b.createCluster, b.saveKey, b.createBuckets, b.writeGeneration(0), b.upgrade,
		b.writeGeneration(1), b.takeSnapshots, b.takeImage(0),
		b.writeGeneration(2), b.takeImage(1),
		b.writeGeneration(3), b.takeImage(2),
		b.writeGeneration(4), b.takeSnapshots,
		b.writeGeneration(5), b.saveKilled, b.startAll, b.saveStopped,
	} {
		if err = step(ctx); err != nil {
			break
		}
	}
	return errors.Join(err, s.shutDown())
}

func (b templateBuilder) createCluster(ctx context.Context) error {
	if err := b.Nodes[0].Init(ctx, len(b.Nodes)); err != nil {
		return err
	}
	for i, m := range b.machines[1:] {
		token, err := b.JoinToken(ctx, i)
		if err == nil {
			err = m.start("join", token, "--zone", m.Zone)
		}
		if err == nil {
			err = cluster.Poll(ctx, pollInterval, func() error {
				_, err := os.Stat(filepath.Join(m.DataDir, "granary.toml")) // written once the node has joined
				return err
			})
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(b.awaitHealthy(ctx), b.CreateDefaultKey(ctx))
}

func (b templateBuilder) awaitHealthy(ctx context.Context) error {
	return cluster.Poll(ctx, pollInterval, func() error {
		for _, m := range b.machines {
			if err := m.poll(ctx); err != nil || !m.isHealthy() {
				return errors.Join(err, fmt.Errorf("%s is not healthy", m.Name))
			}
		}
		return nil
	})
}

func (b templateBuilder) saveKey(context.Context) error {
	return errors.Join(b.useKey(b.Key), os.MkdirAll(b.template.Dir, 0o700), writeJSON(b.template.keyPath(), b.Key))
}

func (s *site) createBuckets(ctx context.Context) (err error) {
	client := s.machines[0].client
	for _, name := range []string{plainBucket, versionedBucket, probeBucket} {
		err = errors.Join(err, client.MakeBucket(ctx, name, minio.MakeBucketOptions{}))
	}
	return errors.Join(err, client.EnableVersioning(ctx, versionedBucket))
}

// writeGeneration returns a step that ends when every replica has the writes of a generation.
func (b templateBuilder) writeGeneration(g int) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, w := range generations[g] {
			if err := w.send(ctx, b.machines[0].client); err != nil {
				return fmt.Errorf("write %s: %w", w.name, err)
			}
		}
		if len(b.machines) == 1 {
			return nil
		}
		return cluster.Poll(ctx, pollInterval, func() error {
			report, err := b.machines[0].verifyAll(ctx)
			if err == nil && report.Verdict != verify.Intact {
				err = fmt.Errorf("the verification's result is %s", report.Verdict)
			}
			return err
		})
	}
}

func (b templateBuilder) upgrade(ctx context.Context) error {
	err := b.Stop(ctx)
	for _, m := range b.machines {
		err = errors.Join(err, m.pretendOlderVersion())
	}
	return errors.Join(err, b.startAll(ctx))
}

func (b templateBuilder) startAll(ctx context.Context) error {
	for _, m := range b.machines {
		if err := m.start(); err != nil {
			return err
		}
	}
	return b.awaitHealthy(ctx)
}

func (b templateBuilder) takeSnapshots(ctx context.Context) (err error) {
	for _, m := range b.machines {
		var result repairapi.SnapshotResult
		err = errors.Join(err, admin.CreateSnapshot.Call(ctx, m.AdminClient(requestTimeout), nil, &result))
		if err == nil && !result.Complete {
			err = fmt.Errorf("the snapshot of %s is not complete", m.Name)
		}
	}
	return err
}

// takeImage returns a step that saves a running machine, if the cluster has it.
func (b templateBuilder) takeImage(index int) func(context.Context) error {
	return func(ctx context.Context) error {
		if index >= len(b.machines) {
			return nil
		}
		// An image must remember the later state of the previous machine, and nodes save that only every 10 s.
		if index > 0 {
			if err := harness.Sleep(ctx, 12*time.Second); err != nil {
				return err
			}
		}
		return whileFrozen(ctx, b.machines[index:index+1], func() error { return b.save(olderState, index) })
	}
}

func (b templateBuilder) save(state string, index int) error {
	dir := b.template.machineDir(state, index)
	return errors.Join(os.MkdirAll(dir, 0o700), (&treeCopier{allocate: true}).copyTree(dir, b.machines[index].dir))
}

func (b templateBuilder) saveAll(state string) (err error) {
	for i := range b.machines {
		err = errors.Join(err, b.save(state, i))
	}
	return err
}

func (b templateBuilder) saveKilled(context.Context) error {
	return errors.Join(b.Close(), b.saveAll("killed"))
}

func (b templateBuilder) saveStopped(ctx context.Context) error {
	return errors.Join(b.Stop(ctx), b.saveAll("clean"))
}
