package importer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

// lineShareMin is the share of the line's rate that each transfer must reach.
const lineShareMin = 0.8

// slowLineRun is one transfer between a node and a remote store, both of which have an empty bucket at first.
type slowLineRun struct {
	home, remote     *cluster.Cluster
	homeS3, remoteS3 *minio.Core
	url              string // of the remote store, through the line
}

// SlowLineMain runs the slow-line subcommand. It moves a mix of incompressible objects over a slow line with bucket
// replication, an import and a backup, and fails if one of them stays below lineShareMin.
func SlowLineMain(ctx context.Context, h *harness.Harness) error {
	var granary string
	h.GranaryFlag(&granary)
	h.ResultsFlag()
	rate := h.Flags.Int("rate", 250_000, "rate of the line in each direction, in bytes per second")
	large := h.Flags.Int64("large", 8_000_000, "size of the large objects, in bytes")
	only := h.Flags.String("only", "replication,import,backup", "the transfers to measure")
	if err := h.Setup(ctx); err != nil {
		return err
	}

	// There are enough large objects to occupy all workers.
	sizes := slices.Repeat(append(slices.Repeat([]int64{*large / 1000}, 20), *large/10, *large), 16)
	var total int64
	for _, size := range sizes {
		total += size
	}
	ideal := time.Duration(total) * time.Second / time.Duration(*rate)
	ctx, cancel := context.WithTimeout(ctx, 2*ideal+time.Minute)
	defer cancel()

	// The transfers are nearly idle, so they run at the same time, each with its own nodes and line.
	kinds := strings.Split(*only, ",")
	rows, errs := make([][]string, len(kinds)), make([]error, len(kinds))
	var wg sync.WaitGroup
	for i, kind := range kinds {
		wg.Go(func() {
			o := cluster.Options{Binary: granary, Folder: filepath.Join(h.Dir, kind)}
			took, err := measureTransfer(ctx, o, kind, sizes, *rate)
			if err != nil {
				rows[i], errs[i] = []string{kind, "failed", ""}, fmt.Errorf("%s: %w", kind, err)
				return
			}
			share := ideal.Seconds() / took.Seconds()
			rows[i] = []string{kind, fmt.Sprintf("%.0f s", took.Seconds()), fmt.Sprintf("%.0f %%", 100*share)}
			if share < lineShareMin {
				errs[i] = fmt.Errorf("%s reaches only %s of the line's rate", kind, rows[i][2])
			}
		})
	}
	wg.Wait()
	text := fmt.Sprintf("# Transfers over a slow line\n\nWritten by `go run ./bench slow-line`. %s.\n\n"+
		"%d objects of %d to %d bytes, %d MB in all, cross a lossless TCP relay of %d bytes per second.\n\n",
		h.MachineInfo, len(sizes), sizes[0], *large, total/1e6, *rate) +
		report.MarkdownTable([]string{"Transfer", "Time", "Share of the line's rate"}, rows)
	return errors.Join(append(errs, h.WriteReport("slow-line.md", text))...)
}

// measureTransfer returns the duration of one kind of transfer of objects with the given sizes.
func measureTransfer(ctx context.Context, o cluster.Options, kind string, sizes []int64,
	rate int) (_ time.Duration, err error) {
	var r slowLineRun
	if r.home, r.homeS3, err = startWithBucket(ctx, o, "home"); err != nil {
		return 0, err
	}
	defer r.home.Close()
	if r.remote, r.remoteS3, err = startWithBucket(ctx, o, "remote"); err != nil {
		return 0, err
	}
	defer r.remote.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	go harness.RelayConnections(l, r.remote.Nodes[0].S3, rate)
	r.url = "http://" + l.Addr().String()

	source := r.homeS3
	if kind == "import" {
		source = r.remoteS3
	}
	for i, size := range sizes {
		body := content.Content{ID: uint64(i), Size: size}.Reader()
		_, err := source.Client.PutObject(ctx, bucket, fmt.Sprintf("%04d", i), body, size,
			minio.PutObjectOptions{DisableContentSha256: true})
		if err != nil {
			return 0, err
		}
	}
	began := time.Now()
	err = r.runTransfer(ctx, kind)
	return time.Since(began), err
}

func startWithBucket(ctx context.Context, o cluster.Options, name string) (*cluster.Cluster, *minio.Core, error) {
	o.Folder = filepath.Join(o.Folder, name)
	c, _, err := cluster.StartDev(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	s3, err := c.S3Client(0)
	if err == nil {
		err = s3.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
	}
	if err != nil {
		return nil, nil, errors.Join(err, c.Close())
	}
	return c, s3, nil
}

// runTransfer returns when all objects have crossed the line.
func (r *slowLineRun) runTransfer(ctx context.Context, kind string) (err error) {
	key := r.remote.Key
	switch kind {
	case "replication":
		err = r.runCommand(ctx, "bucket", "replicate", bucket, r.url, "--bucket", bucket, "--key", key.ID)
	case "import":
		err = r.runCommand(ctx, "import", r.url, bucket, "--key", key.ID)
	case "backup":
		return r.runCommand(ctx, "backup", "create", "--new", r.url+"/"+bucket, "--key", key.ID)
	default:
		err = errors.New("unknown transfer")
	}
	if err != nil {
		return err
	}
	want, err := listEntries(ctx, r.homeS3, minio.ListObjectsOptions{})
	if err != nil {
		return err
	}
	for {
		got, err := listEntries(ctx, r.remoteS3, minio.ListObjectsOptions{})
		if err != nil || slices.Equal(got, want) {
			return err
		}
		if err := harness.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("%d of %d objects have arrived: %w", len(got), len(want), err)
		}
	}
}

// runCommand runs a command on the home node. Its input is the remote secret and a passphrase.
func (r *slowLineRun) runCommand(ctx context.Context, args ...string) error {
	n := r.home.Nodes[0]
	cmd := exec.CommandContext(ctx, n.Binary(), args...)
	cmd.Env, cmd.Stderr = n.Env(), os.Stderr
	cmd.Stdin = strings.NewReader(r.remote.Key.Secret + "\nthe passphrase of a slow backup\n")
	return cmd.Run()
}
