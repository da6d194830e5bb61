//go:build linux

package clients

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

const stepTimeout = 10 * time.Minute

func (c *s3Client) label() string { return c.name }

// run has the client upload, list, download, move, copy and delete all test files, and verifies the results.
func (c *s3Client) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	version, err := c.runOnCluster(ctx, s, (*clientSession).runScenario)
	return []string{version, c.settingsDoc, strconv.Itoa(s.fileCount)}, err
}

// runOnCluster calls use with a session on an empty bucket of a three-node cluster whose nodes are being
// killed and restarted. The client must leave the bucket empty. runOnCluster returns the client's version.
func (c *s3Client) runOnCluster(ctx context.Context, s *testEnv,
	use func(*clientSession, context.Context) error) (string, error) {
	if err := s.installClient(ctx, c.installTarget); err != nil {
		return "", err
	}
	w := clientSession{s3Client: c, testEnv: s, home: filepath.Join(s.runDir, c.name)}
	nodes := cluster.Options{Binary: s.binary, Folder: filepath.Join(w.home, "nodes"), Env: s.nodeEnv}
	store, err := cluster.StartThreeNodes(ctx, nodes)
	if err != nil {
		return "", err
	}
	w.store = store
	w.env = append(s.clientEnv(store), "BUCKET=files", "HOME="+w.home)
	version, err := w.runStep(ctx, "version")
	if err == nil {
		err = runWithKillLoop(ctx, store, func() error { return use(&w, ctx) })
	}
	return strings.TrimSpace(version), errors.Join(err, store.Close())
}

// runWithKillLoop creates the test bucket, calls use while all nodes but the first are killed and restarted
// in turn, and removes the bucket.
func runWithKillLoop(ctx context.Context, store *cluster.Cluster, use func() error) error {
	admin, err := store.S3Client(0)
	if err == nil {
		err = admin.MakeBucket(ctx, "files", minio.MakeBucketOptions{})
	}
	if err != nil {
		return err
	}
	stop := startKillLoop(ctx, store.Nodes[1:])
	if err := errors.Join(use(), stop()); err != nil {
		return err
	}
	return admin.RemoveBucket(ctx, "files") // fails unless the bucket is empty
}

// clientSession is one client program configured for one server.
type clientSession struct {
	*s3Client
	*testEnv
	store *cluster.Cluster
	home  string // directory for the client's configuration and downloads
	env   []string
}

// runScenario runs the steps of the file scenario and verifies each listing and download.
func (s *clientSession) runScenario(ctx context.Context) error {
	fetched := filepath.Join(s.home, "fetched")
	for _, step := range [][]string{
		{"put", s.filesDir(), "a"}, {"list", "a"}, {"get", "a", fetched},
		{"move", "a", "b"}, {"list", "b"}, {"copy", "b", "c"}, {"get", "c", fetched},
		{"delete", "b"}, {"delete", "c"},
	} {
		out, err := s.runStep(ctx, step...)
		switch {
		case err != nil:
		case step[0] == "list":
			err = s.checkListedNames(out)
		case step[0] == "get":
			err = s.checkDownloadedFiles(fetched)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", strings.Join(step, " "), err)
		}
	}
	return nil
}

// runStep runs one step of the client's program, and returns its standard output.
func (s *clientSession) runStep(ctx context.Context, step ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	line := s.expandPaths(slices.Concat(s.command, step))
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	var out, stderr bytes.Buffer
	cmd.Env = s.env
	cmd.Dir = s.home
	cmd.Stdout = &out
	cmd.Stderr = &stderr
	began := time.Now()
	err := cmd.Run()
	fmt.Printf("     %5.1f s    %s %s\n", time.Since(began).Seconds(), s.name, step[0])
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, outputTail(stderr.String()+out.String()))
	}
	return out.String(), err
}

// checkListedNames checks that lines lists exactly the names of the test files.
func (e *testEnv) checkListedNames(lines string) error {
	got := strings.Split(strings.TrimSuffix(lines, "\n"), "\n")
	slices.Sort(got)
	want := slices.Sorted(maps.Keys(e.hashes))
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			return fmt.Errorf("%d names, want %d; the first difference is %q, want %q", len(got), len(want),
				got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
		}
	}
	return nil
}

// checkDownloadedFiles checks that a directory contains exactly the test files, byte for byte, and then removes it.
func (e *testEnv) checkDownloadedFiles(folder string) error {
	got, err := hashFiles(folder)
	if err != nil {
		return err
	}
	for name, want := range e.hashes {
		if sum, ok := got[name]; !ok {
			return fmt.Errorf("%d files, want %d; %q is missing", len(got), len(e.hashes), name)
		} else if sum != want {
			return fmt.Errorf("%q has different content", name)
		}
	}
	if len(got) != len(e.hashes) {
		return fmt.Errorf("%d files, want %d", len(got), len(e.hashes))
	}
	return os.RemoveAll(folder)
}
