// Command import moves many small objects from Garage to granary, and kills granary import twice on the way.
// After each kill it checks the read-through. At the end it reads every object with a key that came from
// Garage, which is stopped by then. It exits with 1 if anything differs.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

const bucket = "photos"

// reader is a key of Garage that may only read.
var reader = cluster.Key{ID: "GK" + strings.Repeat("1", 24), Secret: strings.Repeat("2", 64)}

// move is one run.
type move struct {
	objects int
	from    *cluster.GarageCluster
	to      *cluster.Cluster
	there   *minio.Core
	here    *minio.Core // with the key of the reader
}

func main() {
	var m move
	granary := flag.String("granary", "bin/granary", "path of the binary")
	garage := flag.String("garage", "garage", "path of Garage 2")
	flag.IntVar(&m.objects, "objects", 100_000, "how many objects, at least 3000")
	flag.Parse()
	if err := m.run(*granary, *garage); err != nil {
		fmt.Fprintln(os.Stderr, "import:", err)
		os.Exit(1)
	}
}

func (m *move) run(granary, garage string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	for _, path := range []*string{&granary, &garage} {
		if *path, err = exec.LookPath(*path); err == nil {
			*path, err = filepath.Abs(*path)
		}
		if err != nil {
			return fmt.Errorf("%w: name the programs by -granary and -garage", err)
		}
	}
	folder, err := os.MkdirTemp("", "granary-import-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	if m.from, err = cluster.Garage(ctx, cluster.Options{Binary: garage, Folder: folder}, 1); err != nil {
		return err
	}
	defer m.from.Close()
	if m.to, _, err = cluster.Dev(ctx, cluster.Options{Binary: granary, Folder: folder}); err != nil {
		return err
	}
	defer m.to.Close()
	if m.there, err = m.from.Client(0); err != nil {
		return err
	}
	if m.here, err = (&cluster.Cluster{Nodes: m.to.Nodes, Key: reader}).Client(0); err != nil {
		return err
	}
	return m.steps(ctx)
}

func (m *move) steps(ctx context.Context) error {
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{fmt.Sprint("Garage has ", m.objects, " objects"), func() error { return m.fill(ctx) }},
		{"the import is killed", func() error { return m.killAt(ctx, m.objects/3) }},
		{"read-through shows all objects", func() error { return m.readThrough(ctx) }},
		{"the import is killed again", func() error { return m.killAt(ctx, m.objects*2/3) }},
		{"read-through shows all objects", func() error { return m.readThrough(ctx) }},
		{"the import ends", func() error { return m.command(ctx).Run() }},
		{"without Garage, each object has its SHA-256, type and metadata", func() error {
			return errors.Join(m.from.Close(), m.each(ctx, m.check))
		}},
		{"the key from Garage may list, and not write", func() error { return m.readsOnly(ctx) }},
	} {
		began := time.Now()
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		fmt.Printf("PASS %6.1f s  %s\n", time.Since(began).Seconds(), step.name)
	}
	return nil
}

// command returns granary import. The end of ctx kills it by SIGKILL.
func (m *move) command(ctx context.Context) *exec.Cmd {
	n := m.to.Nodes[0]
	cmd := exec.CommandContext(ctx, n.Binary(), "import", "http://"+m.from.Nodes[0].S3, "--key",
		m.from.Key.ID, "--garage-admin", m.from.Admin, "--read-through")
	cmd.Env = append(n.Env(), "GARAGE_ADMIN_TOKEN="+m.from.Token)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(m.from.Key.Secret+"\n"), os.Stdout, os.Stderr
	return cmd
}

// killAt runs the import until so many objects are here.
func (m *move) killAt(ctx context.Context, objects int) error {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	ended := make(chan error, 1)
	go func() {
		ended <- m.command(ctx).Run()
		kill()
	}()
	var info struct{ Usage struct{ Objects int } }
	err := cluster.Poll(ctx, time.Duration(m.objects)*20*time.Microsecond, func() error {
		out, err := m.to.Nodes[0].Run(ctx, "bucket", "info", bucket, "--json")
		if err = errors.Join(err, json.Unmarshal([]byte(out), &info)); info.Usage.Objects < objects {
			return errors.Join(err, errors.New("too few objects are here"))
		}
		return nil
	})
	kill()
	if how := <-ended; err != nil || how == nil || info.Usage.Objects == m.objects {
		return errors.Join(errors.New("it ended before the kill"), how, err)
	}
	fmt.Println("killed at", info.Usage.Objects, "objects")
	return nil
}
