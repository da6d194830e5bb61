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

func (c *client) label() string { return c.name }

// run lets a client store, list, fetch, move, copy and delete all files, and compares them.
func (c *client) run(ctx context.Context, s *scene) (cells []string, err error) {
	version, err := c.onThree(ctx, s, (*work).steps)
	return []string{version, c.setting, strconv.Itoa(s.count)}, err
}

// onThree lets a client use an empty bucket of three nodes, while nodes are killed. The client must empty the
// bucket at the end. onThree returns the client's version.
func (c *client) onThree(ctx context.Context, s *scene, use func(*work, context.Context) error) (string,
	error) {
	if err := s.install(ctx, c.kind); err != nil {
		return "", err
	}
	w := work{client: c, scene: s, home: filepath.Join(s.folder, c.name)}
	nodes := cluster.Options{Binary: s.binary, Folder: filepath.Join(w.home, "nodes")}
	store, err := cluster.Three(ctx, nodes)
	if err != nil {
		return "", err
	}
	w.store = store
	w.env = append(s.env(store), "BUCKET=files", "HOME="+w.home)
	version, err := w.step(ctx, "version")
	if err == nil {
		err = amidKills(ctx, store, func() error { return use(&w, ctx) })
	}
	return strings.TrimSpace(version), errors.Join(err, store.Close())
}

// amidKills makes the bucket, calls use while nodes are killed, and removes the bucket.
func amidKills(ctx context.Context, store *cluster.Cluster, use func() error) error {
	admin, err := store.Client(0)
	if err == nil {
		err = admin.MakeBucket(ctx, "files", minio.MakeBucketOptions{})
	}
	if err != nil {
		return err
	}
	stop := killing(ctx, store.Nodes[1:])
	if err := errors.Join(use(), stop()); err != nil {
		return err
	}
	return admin.RemoveBucket(ctx, "files") // refused unless it is empty
}

// work is one client at work on one store.
type work struct {
	*client
	*scene
	store *cluster.Cluster
	home  string // for its configuration, and for fetched files
	env   []string
}

// steps runs the scenario.
func (w *work) steps(ctx context.Context) error {
	fetched := filepath.Join(w.home, "fetched")
	for _, step := range [][]string{
		{"put", w.files(), "a"}, {"list", "a"}, {"get", "a", fetched},
		{"move", "a", "b"}, {"list", "b"}, {"copy", "b", "c"}, {"get", "c", fetched},
		{"delete", "b"}, {"delete", "c"},
	} {
		out, err := w.step(ctx, step...)
		switch {
		case err != nil:
		case step[0] == "list":
			err = w.sameNames(out)
		case step[0] == "get":
			err = w.sameFiles(fetched)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", strings.Join(step, " "), err)
		}
	}
	return nil
}

// step runs one step of the client's program, and returns its standard output.
func (w *work) step(ctx context.Context, step ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	line := append(slices.Clone(w.command), step...)
	for i := range line {
		line[i] = strings.NewReplacer("$CACHE", w.cache, "$SOURCE", w.source).Replace(line[i])
	}
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	var out, complaint bytes.Buffer
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr = w.env, w.home, &out, &complaint
	began := time.Now()
	err := cmd.Run()
	fmt.Printf("     %5.1f s    %s %s\n", time.Since(began).Seconds(), w.name, step[0])
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, tail(complaint.String()+out.String()))
	}
	return out.String(), err
}

// sameNames checks that the lines are the names of all files.
func (s *scene) sameNames(lines string) error {
	got := strings.Split(strings.TrimSuffix(lines, "\n"), "\n")
	slices.Sort(got)
	want := slices.Sorted(maps.Keys(s.sums))
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			return fmt.Errorf("%d names, want %d; the first difference is %q, want %q", len(got), len(want),
				got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
		}
	}
	return nil
}

// sameFiles checks that a folder holds all files and nothing else, byte for byte.
func (s *scene) sameFiles(folder string) error {
	got, err := sums(folder)
	if err != nil {
		return err
	}
	for name, want := range s.sums {
		if sum, ok := got[name]; !ok {
			return fmt.Errorf("%d files, want %d; %q is missing", len(got), len(s.sums), name)
		} else if sum != want {
			return fmt.Errorf("%q has other bytes", name)
		}
	}
	if len(got) != len(s.sums) {
		return fmt.Errorf("%d files, want %d", len(got), len(s.sums))
	}
	return os.RemoveAll(folder)
}
