package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"granary/bench/cluster"
	"granary/bench/content"
)

// externalTool is an external S3 client, which is tested if it is installed.
type externalTool struct {
	name    string
	program string
	steps   []toolStep
}

type toolStep struct {
	name string
	run  func(ctx context.Context, t *toolSession) error
}

// tools lists the external clients in the order in which they are tested.
var tools = []externalTool{
	{"aws CLI", "aws", awsSteps},
	{"boto3", "python3", boto3Steps},
	{"rclone", "rclone", rcloneSteps},
	{"s3cmd", "s3cmd", s3cmdSteps},
	{"restic", "restic", resticSteps},
}

// toolSession holds the configuration for running one external client against one node.
type toolSession struct {
	endpoint   string // host:port
	key        cluster.AccessKey
	store      *cluster.Cluster
	bucket     string
	folder     string // directory for the session's files
	program    string
	env        []string
	commonArgs []string // arguments passed to every invocation
}

// runSteps runs all steps of a tool, if it is installed and works. It stops at the first failed step.
func (t *externalTool) runSteps(ctx context.Context, s *testEnv, c *cluster.Cluster) {
	path, err := exec.LookPath(t.program)
	if err == nil {
		err = exec.CommandContext(ctx, path, versionArgs(t.program)...).Run()
	}
	if err != nil {
		s.skipClient(t.name)
		return
	}
	s.runClientSteps(t.name, func() {
		var w *toolSession
		ok := s.runStep(t.name+": prepare files", func() (err error) {
			w, err = newToolSession(s, c, t.program, path)
			return err
		})
		for _, step := range t.steps {
			ok = ok && s.runStep(t.name+": "+step.name, func() error { return step.run(ctx, w) })
		}
	})
}

// versionArgs returns arguments with which a working program exits with 0.
func versionArgs(program string) []string {
	switch program {
	case "restic", "rclone":
		return []string{"version"}
	case "python3":
		return []string{"-c", "import boto3"}
	}
	return []string{"--version"}
}

func newToolSession(s *testEnv, c *cluster.Cluster, program, path string) (*toolSession, error) {
	w := &toolSession{
		endpoint: c.Nodes[0].S3,
		key:      c.Key,
		store:    c,
		bucket:   program + "-bucket",
		program:  path,
		folder:   filepath.Join(s.folder, program),
	}
	w.env = append(c.Nodes[0].Env(), "HOME="+w.folder, "LC_ALL=C.UTF-8",
		"AWS_ENDPOINT_URL=http://"+w.endpoint, "AWS_EC2_METADATA_DISABLED=true",
		"AWS_ACCESS_KEY_ID="+c.Key.ID, "AWS_SECRET_ACCESS_KEY="+c.Key.Secret,
		"AWS_REGION="+cluster.Region, "AWS_DEFAULT_REGION="+cluster.Region)
	return w, w.createFiles()
}

// createFiles creates the test data: a 64 MiB file and a directory tree to synchronize.
func (s *toolSession) createFiles() error {
	if err := os.MkdirAll(s.folder, 0o700); err != nil {
		return err
	}
	f, err := os.Create(s.path("big"))
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content.Content{ID: 100, Size: bigSize}.Reader())
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	for i := range 40 {
		path := s.path(fmt.Sprintf("tree/folder %d/file %d ü+&.txt", i%4, i))
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		c := content.Content{ID: uint64(200 + i), Size: int64(content.HeaderSize + i*i*100)}
		if err := os.WriteFile(path, c.Bytes(), 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (s *toolSession) path(name string) string { return filepath.Join(s.folder, name) }

// runTool runs the tool and returns its standard output.
func (s *toolSession) runTool(ctx context.Context, args ...string) (string, error) {
	return s.runProgram(ctx, s.program, append(slices.Clone(s.commonArgs), args...)...)
}

func (s *toolSession) runProgram(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	var out, stderr bytes.Buffer
	cmd.Env = s.env
	cmd.Dir = s.folder
	cmd.Stdout = &out
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w\n%s", filepath.Base(program), strings.Join(args, " "), err,
			lastBytes(stderr.String()+out.String(), 2000))
	}
	return out.String(), nil
}

func lastBytes(s string, most int) string { return s[max(0, len(s)-most):] }

// runToolEach runs the tool once per argument list, stopping at the first failure.
func (s *toolSession) runToolEach(ctx context.Context, list ...[]string) error {
	for _, args := range list {
		if _, err := s.runTool(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// compareFiles compares two files by their SHA-256.
func (s *toolSession) compareFiles(a, b string) error {
	x, err := hashFile(s.path(a))
	if err != nil {
		return err
	}
	y, err := hashFile(s.path(b))
	if err == nil && x != y {
		err = fmt.Errorf("%s has SHA-256 %x, %s has %x", a, x, b, y)
	}
	return err
}

func hashFile(path string) (out [32]byte, err error) {
	f, err := os.Open(path)
	if err != nil {
		return out, err
	}
	defer f.Close()
	h := sha256.New()
	if _, err = io.Copy(h, f); err == nil {
		h.Sum(out[:0])
	}
	return out, err
}

// compareTrees compares two folders: names and contents of all files.
func (s *toolSession) compareTrees(a, b string) error {
	x, err := hashTree(s.path(a))
	if err != nil {
		return err
	}
	y, err := hashTree(s.path(b))
	if err != nil {
		return err
	}
	if !slices.Equal(x, y) {
		return fmt.Errorf("%s and %s differ:\n%s\n%s", a, b, strings.Join(x, "\n"), strings.Join(y, "\n"))
	}
	return nil
}

// hashTree returns a line for every file, with its hash.
func hashTree(root string) (lines []string, err error) {
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		s, err := hashFile(path)
		lines = append(lines, fmt.Sprintf("%s %x", strings.TrimPrefix(path, root), s[:4]))
		return err
	})
	return lines, err
}

// putManyKeys stores 1,500 keys with minio-go, for the tool to list.
func (s *toolSession) putManyKeys(ctx context.Context) error {
	client, err := s.store.S3Client(0)
	if err != nil {
		return err
	}
	return putKeys(ctx, client, s.bucket, "list/", listedKeys)
}

// expectLineCount checks the number of lines that contain a text.
func expectLineCount(out, containing string, want int) error {
	got := 0
	for line := range strings.Lines(out) {
		if strings.Contains(line, containing) {
			got++
		}
	}
	if got != want {
		return fmt.Errorf("%d lines contain %q, want %d; the output begins with\n%.300s", got, containing, want, out)
	}
	return nil
}

// checkPresignedGet fetches a presigned URL with net/http, and compares the answer with a file.
func (s *toolSession) checkPresignedGet(ctx context.Context, url, want string) error {
	req, err := newGetRequest(ctx, strings.TrimSpace(url))
	if err != nil {
		return err
	}
	expected, err := os.ReadFile(s.path(want))
	if err != nil {
		return err
	}
	return doExpectingOK(req, func(r io.Reader) error {
		got, err := io.ReadAll(r)
		if err == nil && !bytes.Equal(got, expected) {
			err = errors.New("the presigned URL gave " + strconv.Itoa(len(got)) + " other bytes")
		}
		return err
	})
}
