package e2e

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
)

// toolSession runs one external client against one node, in the directory of its test.
type toolSession struct {
	t          *proctest.T
	store      *cluster.Cluster
	endpoint   string // host:port
	bucket     string
	program    string
	env        []string
	commonArgs []string // arguments passed to every invocation
}

// newToolSession creates the test data, which are the 64 MiB of "big" and the folder "tree". It skips the test unless
// the program succeeds with the probe's arguments.
func newToolSession(t *proctest.T, c *cluster.Cluster, program string, probe ...string) *toolSession {
	if err := exec.CommandContext(t.Context(), program, probe...).Run(); err != nil {
		t.Skipf("%s %q: %v", program, probe, err)
	}
	w := &toolSession{t: t, store: c, endpoint: c.Nodes[0].S3, bucket: program + "-bucket", program: program}
	w.env = append(c.Nodes[0].Env(), "HOME="+t.Dir, "LC_ALL=C.UTF-8",
		"AWS_ENDPOINT_URL=http://"+w.endpoint, "AWS_EC2_METADATA_DISABLED=true",
		"AWS_ACCESS_KEY_ID="+c.Key.ID, "AWS_SECRET_ACCESS_KEY="+c.Key.Secret,
		"AWS_REGION="+cluster.Region, "AWS_DEFAULT_REGION="+cluster.Region)

	w.writeFile("big", content.Content{ID: 100, Size: bigSize}.Bytes())
	for i := range 40 {
		v := content.Content{ID: uint64(200 + i), Size: int64(content.HeaderSize + i*i*100)}
		w.writeFile(treeFile(i), v.Bytes())
	}
	return w
}

func treeFile(i int) string { return fmt.Sprintf("tree/folder %d/file %d ü+&.txt", i%4, i) }

func (w *toolSession) path(name string) string { return filepath.Join(w.t.Dir, name) }

func (w *toolSession) readFile(name string) []byte { return w.t.Get(os.ReadFile(w.path(name))) }

func (w *toolSession) writeFile(name string, data []byte) {
	w.t.Must(os.MkdirAll(filepath.Dir(w.path(name)), 0o700))
	w.t.Must(os.WriteFile(w.path(name), data, 0o600))
}

// run runs the tool, which must succeed, and returns its standard output.
func (w *toolSession) run(args ...string) string {
	w.t.Helper()
	return w.t.Get(w.try(args...))
}

// try is like run, but the tool may fail.
func (w *toolSession) try(args ...string) (string, error) {
	cmd := exec.CommandContext(w.t.Context(), w.program, slices.Concat(w.commonArgs, args)...)
	var stderr bytes.Buffer
	cmd.Env = w.env
	cmd.Dir = w.t.Dir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %.300q: %w\n%s", w.program, args, err, lastBytes(stderr.String()+string(out), 2000))
	}
	return string(out), err
}

func lastBytes(s string, most int) string { return s[max(0, len(s)-most):] }

// expectSame compares two files, or the names and contents of all files in two folders.
func (w *toolSession) expectSame(a, b string) {
	w.t.Helper()
	if x, y := w.hashTree(a), w.hashTree(b); x != y {
		w.t.Fatalf("%s and %s differ:\n%s\n%s", a, b, x, y)
	}
}

// hashTree returns a line for every file, with its hash.
func (w *toolSession) hashTree(name string) (lines string) {
	root := w.path(name)
	w.t.Must(filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			lines += fmt.Sprintf("%s %x\n", strings.TrimPrefix(path, root), sha256.Sum256(w.t.Get(os.ReadFile(path))))
		}
		return err
	}))
	return lines
}

// putManyKeys stores keys with minio-go, for the tool to list.
func (w *toolSession) putManyKeys() { putManyKeys(w.t, w.t.Get(w.store.S3Client(0)), w.bucket) }

// expectLines runs the tool, and checks the number of its lines that contain a text.
func (w *toolSession) expectLines(want int, containing string, args ...string) {
	w.t.Helper()
	out, got := w.run(args...), 0
	for line := range strings.Lines(out) {
		if strings.Contains(line, containing) {
			got++
		}
	}
	if got != want {
		w.t.Errorf("%d lines contain %q, want %d; the output begins with\n%.300s", got, containing, want, out)
	}
}
