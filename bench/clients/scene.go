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

// scene is the state that clients and suites share.
type scene struct {
	binary string // of granary
	wan    string // the binary of netsim/cmd/wan
	source string // the folder of this program's source
	cache  string // installed programs, kept between runs
	folder string // data, logs and files of this run
	count  int    // of small files
	sums   map[string]sum
}

// prepare makes the files that clients store.
func (s *scene) prepare() (err error) {
	s.source, err = filepath.Abs("bench/clients")
	if err == nil {
		err = makeFiles(s.files(), s.count)
	}
	if err == nil {
		s.sums, err = sums(s.files())
	}
	return err
}

// files returns the folder that clients store.
func (s *scene) files() string { return filepath.Join(s.folder, "files") }

// env returns the environment in which programs find a store, the cache and the source.
func (s *scene) env(store *cluster.Cluster) []string {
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

// install installs a kind of client. If it is installed already, that takes seconds.
func (s *scene) install(ctx context.Context, kind string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(s.source, "install"), kind)
	var out bytes.Buffer
	cmd.Env = append(os.Environ(), "CACHE="+s.cache, "SOURCE="+s.source)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("install %s: %w\n%s", kind, err, tail(out.String()))
	}
	return nil
}

// tail returns the end of a program's output, which says why it failed.
func tail(text string) string { return text[max(0, len(text)-3000):] }
