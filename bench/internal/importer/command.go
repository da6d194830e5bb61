// Package importer implements "bench import", which imports many small objects from another store and kills
// "granary import" twice along the way. After each kill it checks read-through. At the end it stops the
// source and reads back every object, and it fails on any difference.
//
// The source is another granary, or a real Garage if -garage is given. In that case the objects are read with
// an access key that was imported from Garage, and one more command moves the rest of it: a bucket with only a
// local name, K2V items, a quota and a website.
//
// The package also implements "bench slow-line"; see SlowLineMain.
package importer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/netsim/loopback"
)

const bucket = "photos"

// readOnlyKey is a Garage access key with read permission only.
var readOnlyKey = cluster.AccessKey{ID: "GK" + strings.Repeat("1", 24), Secret: strings.Repeat("2", 64)}

// importRun holds the source and destination clusters of one run.
type importRun struct {
	objects            int
	garage             *cluster.GarageCluster // nil if the source is granary
	sourceCluster      *cluster.Cluster
	destinationCluster *cluster.Cluster
	source             *minio.Core
	destination        *minio.Core
	web                string // the destination's website endpoint
}

// Main runs the import subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	var granary, garage string
	m := &importRun{}
	h.GranaryFlag(&granary)
	h.ProgramFlag(&garage, "garage", "", "`path` of a Garage 2 binary to use as the source")
	h.Flags.IntVar(&m.objects, "objects", 100_000, "number of objects, at least 3000")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	source := cluster.Options{Binary: cmp.Or(garage, granary), Folder: filepath.Join(h.Dir, "source"), GarageK2V: true}
	if garage == "" {
		m.sourceCluster, _, err = cluster.StartDev(ctx, source)
	} else if m.garage, err = cluster.StartGarage(ctx, source, 1); err == nil {
		m.sourceCluster = &m.garage.Cluster
	}
	if err != nil {
		return err
	}
	defer m.sourceCluster.Close()
	ports, err := loopback.Reserve(1)
	if err != nil {
		return err
	}
	m.web = ports[0]
	if m.destinationCluster, _, err = cluster.StartDev(ctx, cluster.Options{
		Binary: granary,
		Folder: h.Dir,
		Env:    []string{"GRANARY_WEB_LISTEN=" + m.web},
	}); err != nil {
		return err
	}
	defer m.destinationCluster.Close()
	if m.source, err = m.sourceCluster.S3Client(0); err != nil {
		return err
	}
	if m.garage != nil {
		m.destinationCluster.Key = readOnlyKey
	}
	if m.destination, err = m.destinationCluster.S3Client(0); err != nil {
		return err
	}
	return m.runSteps(ctx)
}

func (ir *importRun) runSteps(ctx context.Context) error {
	type step struct {
		name string
		do   func() error
	}
	steps := []step{
		{fmt.Sprint("the source has ", ir.objects, " objects"), func() error { return ir.fillSource(ctx) }},
		{"the import is killed", func() error { return ir.killImportAt(ctx, ir.objects/3) }},
		{"read-through shows all objects", func() error { return ir.checkReadThrough(ctx) }},
		{"the import is killed again", func() error { return ir.killImportAt(ctx, ir.objects*2/3) }},
		{"read-through shows all objects", func() error { return ir.checkReadThrough(ctx) }},
		{"the import ends", func() error { return ir.importCommand(ctx, "--read-through", bucket).Run() }},
	}
	if ir.garage != nil {
		steps = append(steps, step{"the rest of Garage is moved", func() error { return ir.moveGarage(ctx) }})
	}
	steps = append(steps, step{"without the source, each object has its SHA-256, type and metadata", func() error {
		return errors.Join(ir.sourceCluster.Close(), ir.forEachObject(ctx, ir.verifyObject))
	}}, step{"all are listed", func() error { return ir.checkListing(ctx) }})

	for _, step := range steps {
		began := time.Now()
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		fmt.Printf("PASS %6.1f s  %s\n", time.Since(began).Seconds(), step.name)
	}
	return nil
}

// importCommand returns the granary import command, which is killed with SIGKILL when ctx ends.
func (ir *importRun) importCommand(ctx context.Context, args ...string) *exec.Cmd {
	n := ir.destinationCluster.Nodes[0]
	cmd := exec.CommandContext(ctx, n.Binary(), "import", "http://"+ir.sourceCluster.Nodes[0].S3)
	cmd.Args, cmd.Env = append(cmd.Args, args...), n.Env()
	if ir.garage == nil {
		cmd.Args = append(cmd.Args, "--key", ir.sourceCluster.Key.ID)
	} else {
		cmd.Args = append(cmd.Args, "--garage-admin", ir.garage.Admin, "--garage-k2v", "http://"+ir.garage.Nodes[0].K2V)
		cmd.Env = append(cmd.Env, "GARAGE_ADMIN_TOKEN="+ir.garage.Token)
	}
	cmd.Stdin = strings.NewReader(ir.sourceCluster.Key.Secret + "\n")
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd
}

// killImportAt runs the import and kills it once the destination has the given number of objects.
func (ir *importRun) killImportAt(ctx context.Context, objects int) error {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	ended := make(chan error, 1)
	go func() {
		ended <- ir.importCommand(ctx, "--read-through", bucket).Run()
		kill()
	}()
	var info struct{ Usage struct{ Objects int } }
	err := cluster.Poll(ctx, time.Duration(ir.objects)*20*time.Microsecond, func() error {
		out, err := ir.destinationCluster.Nodes[0].RunCommand(ctx, "bucket", "info", bucket, "--json")
		if err = errors.Join(err, json.Unmarshal([]byte(out), &info)); info.Usage.Objects < objects {
			return errors.Join(err, errors.New("too few objects have been imported"))
		}
		return nil
	})
	kill()
	if how := <-ended; err != nil || how == nil || info.Usage.Objects == ir.objects {
		return errors.Join(errors.New("the import ended before it was killed"), how, err)
	}
	fmt.Println("killed at", info.Usage.Objects, "objects")
	return nil
}
