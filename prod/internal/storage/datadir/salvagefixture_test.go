package datadir

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/salvage"
)

const salvageBucket = "files"

// salvageFixture writes objects to one bucket, and judges what Salvage makes of them.
type salvageFixture struct {
	*testing.T
	client   *minio.Client
	random   *rand.ChaCha8
	history  map[string][][]byte // the contents of each key, newest first; nil for a deletion
	keyFiles []string
	opts     salvage.Options
}

func newSalvageFixture(t *testing.T, d *testNode) *salvageFixture {
	f := &salvageFixture{T: t, random: rand.NewChaCha8([32]byte{}), history: map[string][][]byte{}}
	key, err := d.node.Identities().CreateKey(t.Context(), "owner", false)
	f.must(err)
	_, err = d.node.Buckets().Create(t.Context(), salvageBucket, key.ID)
	f.must(err)
	f.client, err = minio.New(strings.TrimPrefix(d.S3URL, "http://"), &minio.Options{
		Region: "us-east-1",
		Creds:  credentials.NewStaticV4(string(key.ID), string(key.Secret), ""),
	})
	f.must(err)
	return f
}

func (f *salvageFixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// put writes random content. Beyond its first 2 MiB, it is compressible.
func (f *salvageFixture) put(key string, size int, opts minio.PutObjectOptions) {
	content := make([]byte, size)
	f.random.Read(content[:min(size, 2<<20)])
	opts.DisableContentSha256 = true
	opts.PartSize = 5 << 20
	opts.ContentType = "test/random"
	_, err := f.client.PutObject(f.Context(), salvageBucket, key, bytes.NewReader(content), int64(size), opts)
	f.must(err)
	f.history[key] = slices.Insert(f.history[key], 0, content)
}

func (f *salvageFixture) putAll(size int, keys ...string) {
	for _, key := range keys {
		f.put(key, size, minio.PutObjectOptions{})
	}
}

func (f *salvageFixture) remove(key string) {
	f.must(f.client.RemoveObject(f.Context(), salvageBucket, key, minio.RemoveObjectOptions{}))
	f.history[key] = slices.Insert(f.history[key], 0, nil)
}

func (f *salvageFixture) await(d *testNode, what string, done func() bool) {
	f.Helper()
	for began := time.Now(); !done(); f.must(d.env.Sleep(f.Context(), 20*time.Millisecond)) {
		if time.Since(began) > 6*waitMax {
			f.Fatalf("no %s:\n%v", what, d.opts.Log)
		}
	}
}

// stopConverged stops the nodes once they have the same rows, and files for the same blocks.
func (f *salvageFixture) stopConverged(ds [3]*testNode) {
	state := func(d *testNode) string {
		var digest merkle.Digest
		f.must(d.kv.View(func(r kv.Reader) error {
			digest = merkle.View{Reader: r}.Digest(rowkey.RangeOfPrefixes(0, 0xffff))
			return nil
		}))
		blocks, _ := diskfs.LocateBlocks(d.dir.filePath(blocksName))
		hashes := map[string]bool{}
		for _, at := range blocks {
			hashes[at.Hash.String()] = true
		}
		return fmt.Sprint(digest, hashes)
	}
	f.await(ds[0], "convergence", func() bool { s := state(ds[0]); return s == state(ds[1]) && s == state(ds[2]) })
	for _, d := range ds {
		f.must(d.StopWithShortTimeout())
	}
}

// fingerprint describes the times and contents of all files below some paths.
func (f *salvageFixture) fingerprint(paths ...string) map[string]string {
	files := map[string]string{}
	for _, root := range paths {
		f.must(filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
			f.must(err)
			var content []byte
			if info.Mode().IsRegular() {
				content, err = os.ReadFile(path)
			}
			files[path] = fmt.Sprint(info.Mode(), info.ModTime().UnixNano(), crc32.ChecksumIEEE(content))
			return err
		}))
	}
	return files
}

func (f *salvageFixture) run(to string, paths ...string) (salvage.Summary, error) {
	f.opts.To, f.opts.Logf = to, f.Logf
	return Salvage(f.Context(), paths, f.keyFiles, f.opts)
}

// salvage runs Salvage and checks the rules of package salvage. current counts the keys that got their last content.
func (f *salvageFixture) salvage(paths ...string) (summary salvage.Summary, current int) {
	f.Helper()
	before, to := f.fingerprint(paths...), f.TempDir()
	defer os.RemoveAll(to)
	summary, err := f.run(to, paths...)
	f.must(err)
	if !maps.Equal(before, f.fingerprint(paths...)) {
		f.Error("rule 1: the sources have changed")
	}

	manifest, err := os.ReadFile(filepath.Join(to, salvage.ManifestName))
	f.must(err)
	unlisted := maps.Clone(f.history)
	for line := range bytes.Lines(manifest) {
		var e salvage.Entry
		f.must(json.Unmarshal(line, &e))
		if e.Result == salvage.Gap && e.Bucket != "" && e.Bucket != devBucket {
			maps.DeleteFunc(unlisted, func(k string, _ [][]byte) bool {
				return e.From <= k && (k <= e.To || e.To == "")
			})
		}
		if delete(unlisted, e.Key); e.Path != "" && f.checkFile(to, e) {
			current++
		}
	}
	for key, versions := range unlisted {
		if versions[0] != nil {
			f.Errorf("rule 4: the manifest does not account for %q", key)
		}
	}
	return summary, current
}

func (f *salvageFixture) checkFile(folder string, e salvage.Entry) (isCurrent bool) {
	content, err := os.ReadFile(filepath.Join(folder, e.Path))
	if strings.HasSuffix(e.Key, "/") {
		_, err = os.ReadDir(filepath.Join(folder, e.Path))
	}
	f.must(err)
	for _, m := range e.Missing {
		copy(content[m[0]:m[1]], f.history[e.Key][0][m[0]:])
	}
	age := slices.IndexFunc(f.history[e.Key], func(v []byte) bool { return v != nil && bytes.Equal(v, content) })
	if age < 0 || (e.Missing != nil) != strings.HasPrefix(e.Path, "partial/") ||
		e.Headers["Content-Type"] != "test/random" {
		f.Errorf("rule 2: the file is no version of its key: %+v", e)
	}
	if e.Result == salvage.Recovered && (age > 0) != e.Noncurrent {
		f.Errorf("rule 3: the file is %d versions old: %+v", age, e)
	}
	return age == 0 && e.Missing == nil
}

// expect is like salvage, and compares the numbers of results.
func (f *salvageFixture) expect(want salvage.Summary, paths ...string) {
	f.Helper()
	got, _ := f.salvage(paths...)
	if want.Bytes = got.Bytes; got != want {
		f.Errorf("got %+v, want %+v", got, want)
	}
}

// damage changes a file, and returns the function that restores it.
func (f *salvageFixture) damage(path string, change func([]byte) []byte) (restore func()) {
	original, err := os.ReadFile(path)
	f.must(err)
	f.must(os.WriteFile(path, change(bytes.Clone(original)), 0o600))
	return func() { f.must(os.WriteFile(path, original, 0o600)) }
}
