//go:build linux

package clients

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"granary/bench/cluster"
)

// scene holds the paths and test files shared by all trials.
type scene struct {
	binary string // path of the granary binary
	wan    string // path of the netsim/cmd/wan binary
	source string // source directory of this package
	cache  string // directory of installed programs, kept between runs
	folder string // directory for this run's data, logs and files
	count  int    // number of small test files
	hashes map[string]fileHash
}

// prepare makes the files that clients store.
func (s *scene) prepare() (err error) {
	s.source, err = filepath.Abs("bench/clients")
	if err == nil {
		err = makeFiles(s.filesDir(), s.count)
	}
	if err == nil {
		s.hashes, err = hashFiles(s.filesDir())
	}
	return err
}

// filesDir returns the directory of test files that clients upload.
func (s *scene) filesDir() string { return filepath.Join(s.folder, "files") }

// clientEnv returns the environment that points client programs at the store, the cache and the source
// directory.
func (s *scene) clientEnv(store *cluster.Cluster) []string {
	n := store.Nodes[0]
	var all []string
	for _, n := range store.Nodes {
		all = append(all, "http://"+n.S3)
	}
	return append(n.Env(), "AWS_ENDPOINT_URL=http://"+n.S3, "AWS_ACCESS_KEY_ID="+store.Key.ID,
		"AWS_SECRET_ACCESS_KEY="+store.Key.Secret, "AWS_REGION="+cluster.Region,
		"AWS_DEFAULT_REGION="+cluster.Region, "AWS_EC2_METADATA_DISABLED=true", "AWS_ALLOW_HTTP=true",
		"ENDPOINTS="+strings.Join(all, " "), "LC_ALL=C.UTF-8", "CACHE="+s.cache, "SOURCE="+s.source)
}

// installClient runs the install script for a kind of client. It takes only seconds if the client is already
// installed.
func (s *scene) installClient(ctx context.Context, kind string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(s.source, "install"), kind)
	var out bytes.Buffer
	cmd.Env = append(os.Environ(), "CACHE="+s.cache, "SOURCE="+s.source)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("install %s: %w\n%s", kind, err, tail(out.String()))
	}
	return nil
}

// tail returns the end of a program's output, which usually contains the reason for a failure.
func tail(text string) string { return text[max(0, len(text)-3000):] }
