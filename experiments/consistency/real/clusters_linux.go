package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/loopdisk"
	"granary/bench/parallel"
	"granary/bench/report"
	"granary/netsim/wan"
)

//go:embed topology.toml
var topology []byte

// minioFileSystem is the file system that MinIO recommends. Its consistency guarantee excludes ext4.
const minioFileSystem = "xfs"

// checkClusters runs the scenarios on a new cluster of each store whose binary was given. The clusters mostly wait, so
// they run at the same time, each on its own network. No verdict depends on how long a successful request takes.
func (o *options) checkClusters(ctx context.Context) (_ []result, description string, err error) {
	if err := wan.CheckPrivileges(); err != nil {
		return nil, "", fmt.Errorf("%w; -endpoints checks a running store without root", err)
	}
	programs, err := cluster.IdentifyPrograms(ctx, o.Binaries, o.garageVersion)
	if err != nil {
		return nil, "", err
	}
	if _, ok := programs[report.MinIO]; ok {
		if err := loopdisk.CheckSupport([]string{minioFileSystem}); err != nil {
			return nil, "", fmt.Errorf("create the drives of MinIO: %w", err)
		}
	}
	machine, err := report.DescribeMachine(ctx, os.TempDir())
	if err != nil {
		return nil, "", err
	}
	for _, system := range report.AllSystems {
		if program, ok := programs[system]; ok {
			description += fmt.Sprintf("%s %s; ", system, program.Version)
		}
	}
	description += fmt.Sprintf("-duration %v -settle %v\n  %s", o.duration, o.settle, machine)

	results := make([][]result, len(stores))
	err = parallel.All(len(stores), func(i int) error {
		program, ok := programs[stores[i].system]
		if !ok {
			return nil
		}
		return cluster.WithTempFolder(o.keep, func(folder string) error {
			var bed testbed
			t, err := bed.start(ctx, stores[i], o.wan, cluster.Options{Binary: program.Path, Folder: folder})
			if err == nil {
				results[i], err = o.runScenarios(ctx, t)
			}
			if err := errors.Join(err, bed.close(ctx)); err != nil {
				return fmt.Errorf("%s: %w", stores[i], err)
			}
			return nil
		})
	})
	return slices.Concat(results...), description, err
}

// testbed is a cluster with its network and disks. It implements faultInjector.
type testbed struct {
	network *cluster.Emulator
	disks   []*loopdisk.Disk
	cluster *cluster.Cluster
}

// start starts a store, and creates its bucket. The caller must call close even if it fails.
func (b *testbed) start(ctx context.Context, s store, wanBinary string, o cluster.Options) (t target, err error) {
	file := filepath.Join(o.Folder, "topology.toml")
	if err := os.WriteFile(file, topology, 0o600); err != nil {
		return t, err
	}
	if b.network, err = cluster.StartEmulator(wanBinary, file); err != nil {
		return t, err
	}
	b.network.Gateways = []string{b.network.Places[a2].Name}

	switch s.system {
	case report.Garage:
		o.GarageConsistency = s.level
	case report.MinIO:
		o.MinIOOwnDrives = true
		b.network.Places = b.network.Places[:a2]
		for _, node := range b.network.Places {
			disk, err := loopdisk.New(filepath.Join(o.Folder, node.Name), minioFileSystem)
			if err != nil {
				return t, err
			}
			b.disks = append(b.disks, disk)
		}
	}
	if b.cluster, err = b.network.StartSystem(ctx, s.system, o); err != nil {
		return t, err
	}

	t = target{store: s, bucket: "consistency", faults: b, written: new(sync.Map)}
	for i, node := range b.cluster.Nodes {
		client, err := b.cluster.S3Client(i)
		if err != nil {
			return t, err
		}
		t.nodes = append(t.nodes, endpoint{name: node.Name, Core: client})
	}
	if _, err := t.ensureBucket(ctx); err != nil {
		return t, err
	}
	if s.system == report.Current && !s.isDefault {
		// Nodes cache the settings of a bucket. The command makes the level take effect on its node at once.
		for _, node := range b.cluster.Nodes {
			if _, err := node.RunCommand(ctx, "bucket", "consistency", t.bucket, s.level); err != nil {
				return t, err
			}
		}
	}
	return t, errors.Join(b.heal(), t.awaitWritable(ctx))
}

func (b *testbed) close(ctx context.Context) (err error) {
	if b.cluster != nil {
		err = b.cluster.Close()
	}
	for _, disk := range b.disks {
		err = errors.Join(err, disk.Close(ctx))
	}
	if b.network != nil {
		err = errors.Join(err, b.network.Shutdown())
	}
	return err
}

func (b *testbed) cut(node int, others ...int) (err error) {
	for _, other := range others {
		if other != node {
			err = errors.Join(err, b.network.Cut(b.cluster.Nodes[node].Name, b.cluster.Nodes[other].Name))
		}
	}
	return err
}

func (b *testbed) pause(node int) error { return b.cluster.Nodes[node].Signal(syscall.SIGSTOP) }

func (b *testbed) setDelay(from, to int, delay time.Duration) error {
	return b.network.SetPath(b.cluster.Nodes[from].Name, b.cluster.Nodes[to].Name,
		map[string]string{"delay": fmt.Sprint(delay.Milliseconds(), "ms")})
}

// heal resumes all nodes, and gives all links their normal delays. Zones b and c are closest to each other, so that
// their read quorums usually leave out zone a.
func (b *testbed) heal() error {
	err := b.network.Heal("*", "*")
	for i, from := range b.cluster.Nodes {
		err = errors.Join(err, from.Signal(syscall.SIGCONT))
		for j, to := range b.cluster.Nodes {
			switch {
			case from.Zone == to.Zone:
			case from.Zone == "a" || to.Zone == "a":
				err = errors.Join(err, b.setDelay(i, j, 30*time.Millisecond))
			default:
				err = errors.Join(err, b.setDelay(i, j, 10*time.Millisecond))
			}
		}
	}
	return err
}
