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

// testEnv holds the paths and test files shared by all trials.
type testEnv struct {
	binary    string // path of the granary binary
	wan       string // path of the netsim/cmd/wan binary
	sourceDir string // source directory of this package
	cacheDir  string // directory of installed programs, kept between runs
	runDir    string // directory for this run's data, logs and files
	fileCount int    // number of small test files
	seed      uint64 // of the random policies and requests; 0 draws one
	hashes    map[string]fileHash
	nodeEnv   []string // added to the environment of the nodes that runOnCluster starts, as KEY=value
}

// prepareTestFiles locates the source directory, writes the files that clients upload, and records their
// hashes.
func (e *testEnv) prepareTestFiles() (err error) {
	e.sourceDir, err = filepath.Abs("bench/internal/clients")
	if err == nil {
		err = writeTestFiles(e.filesDir(), e.fileCount)
	}
	if err == nil {
		e.hashes, err = hashFiles(e.filesDir())
	}
	return err
}

// filesDir returns the directory of test files that clients upload.
func (e *testEnv) filesDir() string { return filepath.Join(e.runDir, "files") }

// clientEnv returns the environment that points client programs at the store, the cache and the source
// directory.
func (e *testEnv) clientEnv(store *cluster.Cluster) []string {
	n := store.Nodes[0]
	var all []string
	for _, n := range store.Nodes {
		all = append(all, "http://"+n.S3)
	}
	return append(n.Env(), "AWS_ENDPOINT_URL=http://"+n.S3, "AWS_ACCESS_KEY_ID="+store.Key.ID,
		"AWS_SECRET_ACCESS_KEY="+store.Key.Secret, "AWS_REGION="+cluster.Region,
		"AWS_DEFAULT_REGION="+cluster.Region, "AWS_EC2_METADATA_DISABLED=true", "AWS_ALLOW_HTTP=true",
		"ENDPOINTS="+strings.Join(all, " "), "LC_ALL=C.UTF-8", "CACHE="+e.cacheDir, "SOURCE="+e.sourceDir)
}

// expandPaths returns a command line in which $CACHE and $SOURCE are replaced.
func (e *testEnv) expandPaths(line []string) (expanded []string) {
	for _, word := range line {
		expanded = append(expanded, strings.NewReplacer("$CACHE", e.cacheDir, "$SOURCE", e.sourceDir).Replace(word))
	}
	return expanded
}

// installClient runs the install script for a kind of client. It takes only seconds if the client is already
// installed.
func (e *testEnv) installClient(ctx context.Context, kind string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(e.sourceDir, "install"), kind)
	var out bytes.Buffer
	cmd.Env = append(os.Environ(), "CACHE="+e.cacheDir, "SOURCE="+e.sourceDir)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("install %s: %w\n%s", kind, err, outputTail(out.String()))
	}
	return nil
}

// outputTail returns the end of a program's output, which usually contains the reason for a failure.
func outputTail(text string) string { return text[max(0, len(text)-3000):] }
