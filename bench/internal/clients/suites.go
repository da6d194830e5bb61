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
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
)

// externalSuite is another project's test suite for object stores.
type externalSuite struct {
	name   string // name of the suite's script in the suites directory
	source string // the package with the tests, and its version
}

var suites = []externalSuite{
	{"gocloud", "gocloud.dev@v0.51.0"},
	{"distribution", "github.com/distribution/distribution/v3@v3.2.0"},
	{"rclone-tests", "github.com/rclone/rclone@v1.76.1"},
	{"minio-go", "github.com/minio/minio-go/v7@v7.4.1"},
	{"objstore", "github.com/thanos-io/objstore@v0.0.0-20260817070452-e42d91c337ee"},
	{"s3fs-tests", "s3fs==2027.1.0"},
	{"object_store", "object_store@0.14.3"},
	{"opendal", "opendal==0.47.12"},
}

// suiteTimeout includes the compilation of the tests.
const suiteTimeout = 40 * time.Minute

func (es *externalSuite) label() string { return es.name }

// run runs the suite against a dedicated node and compares its failures with the known ones.
func (es *externalSuite) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, suiteTimeout)
	defer cancel()
	folder := filepath.Join(s.runDir, es.name)
	store, _, err := cluster.StartDev(ctx, cluster.Options{
		Binary: s.binary,
		Folder: folder,
		Env: []string{
			"GRANARY_S3_SIGNATURE_V2=all", // some tests use Signature Version 2
			"GRANARY_S3_REGION=us-east-1", // the suites were written for services that distinguish regions
		},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	cmd := exec.CommandContext(ctx, filepath.Join(s.sourceDir, "suites/main.sh"), es.name, es.source)
	var out bytes.Buffer
	cmd.Env = s.clientEnv(store)
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // kill the whole process group
	exit := cmd.Run()
	if err := os.WriteFile(filepath.Join(s.runDir, es.name+".log"), out.Bytes(), 0o600); err != nil {
		return nil, err
	}
	results := parseTestOutput(out.String())
	if len(results) == 0 {
		return nil, fmt.Errorf("no test ran: %v\n%s", exit, outputTail(out.String()))
	}
	known, err := readKnownFailures(filepath.Join(s.sourceDir, "known.txt"), es.name)
	if err != nil {
		return nil, err
	}
	return append([]string{es.source}, summarizeResults(results, known)...), checkAgainstKnownFailures(results, known)
}

// resultPatterns matches the per-test result lines of go test, pytest and cargo test.
var resultPatterns = []struct {
	line *regexp.Regexp // with the groups name and verdict
	pass string
}{
	{regexp.MustCompile(`(?m)^\s*--- (?<verdict>PASS|FAIL): (?<name>\S+)`), "PASS"},
	{regexp.MustCompile(`(?m)^(?<name>\S+::.*\S) (?<verdict>PASSED|FAILED|ERROR)\b`), "PASSED"},
	{regexp.MustCompile(`(?m)^test (?<name>\S+) \.\.\. (?<verdict>ok|FAILED)`), "ok"},
}

// parseTestOutput returns whether each test passed. Tests that have subtests are omitted.
func parseTestOutput(out string) map[string]bool {
	results := map[string]bool{}
	for _, v := range resultPatterns {
		for _, m := range v.line.FindAllStringSubmatch(out, -1) {
			name := m[v.line.SubexpIndex("name")]
			before, again := results[name]
			results[name] = m[v.line.SubexpIndex("verdict")] == v.pass && (before || !again)
		}
	}
	for name := range results {
		for i, c := range name {
			if c == '/' {
				delete(results, name[:i])
			}
		}
	}
	return results
}

// readKnownFailures returns the tests of a suite that are known to fail, each with the feature that it needs.
//
// Each line of the file has the suite, the test and the feature, separated by tabs. Other lines are comments.
func readKnownFailures(file, suite string) (map[string]string, error) {
	text, err := os.ReadFile(file)
	known := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if f := strings.Split(strings.TrimSpace(line), "\t"); len(f) == 3 && f[0] == suite {
			known[f[1]] = f[2]
		}
	}
	return known, err
}

// checkAgainstKnownFailures returns an error that lists every test whose result differs from known.txt.
func checkAgainstKnownFailures(results map[string]bool, known map[string]string) error {
	var wrong []string
	for name, passed := range results {
		if _, listed := known[name]; passed && listed {
			wrong = append(wrong, name+" passes, but is listed in known.txt")
		} else if !passed && !listed {
			wrong = append(wrong, name+" fails")
		}
	}
	for name := range known {
		if _, ran := results[name]; !ran {
			wrong = append(wrong, name+" did not run, but is listed in known.txt")
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	slices.Sort(wrong)
	return errors.New(strings.Join(wrong, "\n"))
}

// summarizeResults returns how many tests passed, and how many failed for each missing feature.
func summarizeResults(results map[string]bool, known map[string]string) []string {
	wants := map[string]int{}
	for name, passed := range results {
		if !passed {
			wants[known[name]]++
		}
	}
	passed := len(results)
	var features []string
	for _, feature := range slices.Sorted(maps.Keys(wants)) {
		passed -= wants[feature]
		features = append(features, fmt.Sprintf("%s: %d", feature, wants[feature]))
	}
	return []string{fmt.Sprintf("%d of %d", passed, len(results)), strings.Join(features, ", ")}
}
