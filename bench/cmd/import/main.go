// Command import moves many small objects from another store to granary, and kills granary import twice on
// the way. After each kill it checks the read-through. At the end it stops the source, and reads every
// object. It exits with 1 if anything differs.
//
// The source is another granary, or with -garage a real Garage. Then the key that reads comes from there.
package main

import (
	"cmp"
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
	garage  *cluster.GarageCluster // nil: the source is a granary
	from    *cluster.Cluster
	to      *cluster.Cluster
	there   *minio.Core
	here    *minio.Core
}

func main() {
	var m move
	granary := flag.String("granary", "bin/granary", "path of the binary")
	garage := flag.String("garage", "", "path of Garage 2, as the source")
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
		if *path == "" {
			continue
		}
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
	source := cluster.Options{Binary: cmp.Or(garage, granary), Folder: filepath.Join(folder, "source")}
	if garage == "" {
		m.from, _, err = cluster.Dev(ctx, source)
	} else if m.garage, err = cluster.Garage(ctx, source, 1); err == nil {
		m.from = &m.garage.Cluster
	}
	if err != nil {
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
	if m.garage != nil {
		m.to.Key = reader
	}
	if m.here, err = m.to.Client(0); err != nil {
		return err
	}
	return m.steps(ctx)
}

func (m *move) steps(ctx context.Context) error {
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{fmt.Sprint("the source has ", m.objects, " objects"), func() error { return m.fill(ctx) }},
		{"the import is killed", func() error { return m.killAt(ctx, m.objects/3) }},
		{"read-through shows all objects", func() error { return m.readThrough(ctx) }},
		{"the import is killed again", func() error { return m.killAt(ctx, m.objects*2/3) }},
		{"read-through shows all objects", func() error { return m.readThrough(ctx) }},
		{"the import ends", func() error { return m.command(ctx).Run() }},
		{"without the source, each object has its SHA-256, type and metadata", func() error {
			return errors.Join(m.from.Close(), m.each(ctx, m.check))
		}},
		{"all are listed", func() error { return m.listed(ctx) }},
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
		m.from.Key.ID, "--read-through", bucket)
	if cmd.Env = n.Env(); m.garage != nil {
		cmd.Args = append(cmd.Args, "--garage-admin", m.garage.Admin)
		cmd.Env = append(cmd.Env, "GARAGE_ADMIN_TOKEN="+m.garage.Token)
	}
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
