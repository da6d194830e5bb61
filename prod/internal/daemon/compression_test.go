package daemon

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/service/health"
	"granary/core/store/block"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/storage/diskfs"
)

// textOfSize returns compressible content in which no two blocks are equal.
func textOfSize(size int) (text []byte) {
	for line := 0; len(text) < size; line++ {
		text = fmt.Appendf(text, "This is line %d of a text that is easy to compress.\n", line)
	}
	return text[:size]
}

// blockFileBytes returns the number and the total size of the blocks in a data directory.
func blockFileBytes(t *testing.T, dir string) (files int, size int64) {
	blocks, err := diskfs.LocateBlocks(filepath.Join(dir, "blocks"))
	mustSucceed(t, err)
	for _, at := range blocks {
		size += at.Size
	}
	return len(blocks), size
}

func putContent(t *testing.T, d *Daemon, key string, content []byte) error {
	_, err := s3Client(t, d).PutObject(t.Context(), DevBucket, key, bytes.NewReader(content), int64(len(content)),
		minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// TestCompression checks that blocks are compressed by default, and that only the figures for disk space reveal it.
func TestCompression(t *testing.T) {
	const size, blocks = block.SizeMax + 100_000, 2
	opts, text := options(filepath.Join(t.TempDir(), "data")), textOfSize(size)
	d, dir := start(t, opts), opts.Config.Data.Dir
	mustSucceed(t, putContent(t, d, "text", text))
	files, stored := blockFileBytes(t, dir)
	if files != blocks || stored > size/4 {
		t.Fatalf("%d bytes of text are stored as %d bytes in %d files", size, stored, files)
	}

	t.Run("ranges", func(t *testing.T) {
		for _, r := range [][2]int64{{0, size}, {5, 6}, {block.SizeMax - 3, block.SizeMax + 3}, {size - 9, size}} {
			var o minio.GetObjectOptions
			mustSucceed(t, o.SetRange(r[0], r[1]-1))
			body, err := s3Client(t, d).GetObject(t.Context(), DevBucket, "text", o)
			mustSucceed(t, err)
			if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, text[r[0]:r[1]]) {
				t.Errorf("range %v: %.20q, %v", r, got, err)
			}
		}
	})

	t.Run("listings and quotas count the original size", func(t *testing.T) {
		if o := <-s3Client(t, d).ListObjects(t.Context(), DevBucket, minio.ListObjectsOptions{}); o.Size != size {
			t.Errorf("listed %+v, want %d bytes", o, size)
		}
		setQuota := func(bytes int) {
			path, body := "/v1/buckets/"+DevBucket+"/quota", fmt.Sprintf(`{"quota_bytes":%d}`, bytes)
			if code, text := sendAdminRequest(t, d, "PUT", path, body); code != 200 {
				t.Fatal(code, text)
			}
		}
		setQuota(size + 50_000)
		defer setQuota(0)
		if err := putContent(t, d, "more", text[:100_000]); minio.ToErrorResponse(err).Code != "QuotaExceeded" {
			t.Errorf("an upload that fits only when compressed: %v", err)
		}
	})

	t.Run("the status counts stored bytes", func(t *testing.T) {
		mustSucceed(t, d.node.Blocks().Local.Index.RecountUsedBytes(t.Context()))
		var status struct{ Space health.ClusterSpace }
		saved := size + blocks - stored
		for began := time.Now(); status.Space.CompressionSaved != saved; { // the status may be a second old
			if time.Since(began) > waitMax {
				t.Fatalf("%+v, want a saving of %d bytes", status.Space, saved)
			}
			_, answer := get(t, overSocket(d), "http://x/v1/status")
			mustSucceed(t, json.Unmarshal([]byte(answer), &status), d.env.Sleep(t.Context(), 10*time.Millisecond))
		}
		if got, want := int64(status.Space.CompressionPercent), saved*100/(size+blocks); got != want {
			t.Errorf("a saving of %d %%, want %d %%", got, want)
		}

		// The estimates of migrations multiply this size by the number of partitions that move.
		survey, err := d.node.Health().Survey(t.Context())
		mustSucceed(t, err)
		partitions := int64(survey.Status().Layout.Params.Partitions)
		if got, want := survey.EstimatePartitionBytes(), stored/partitions; got != want {
			t.Errorf("a partition has %d bytes, want %d", got, want)
		}
	})

	mustSucceed(t, d.StopWithShortTimeout())
	t.Run("extract.py", func(t *testing.T) {
		_, noPython := exec.LookPath("python3")
		_, noZstd := exec.LookPath("zstd")
		if err := cmp.Or(noPython, noZstd); err != nil && os.Getenv("CI") != "true" {
			t.Skip(err)
		}
		to := t.TempDir()
		out, err := exec.Command("python3", "../../../docs/reference/extract.py", dir, to).CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		if got, err := os.ReadFile(filepath.Join(to, DevBucket, "text")); err != nil || !bytes.Equal(got, text) {
			t.Errorf("extracted %d bytes, %v", len(got), err)
		}
	})

	t.Run("switched off", func(t *testing.T) {
		opts.Config.Data.Compress = false
		d := start(t, opts)
		mustSucceed(t, putContent(t, d, "again", text))
		if _, now := blockFileBytes(t, dir); now != stored {
			t.Errorf("a duplicate changed the block files from %d to %d bytes", stored, now)
		}
		mustSucceed(t, putContent(t, d, "new", text[:100_000]))
		if _, now := blockFileBytes(t, dir); now != stored+100_001 {
			t.Errorf("100,000 new bytes are stored as %d", now-stored)
		}
		mustSucceed(t, d.StopWithShortTimeout())
		if faults := faultsOf(t, opts.Config); len(faults) > 0 {
			t.Errorf("the offline check found %q", faults)
		}
	})
}

// faultsOf checks a stopped node.
func faultsOf(t *testing.T, c config.Config) []string {
	t.Helper()
	dir, err := datadir.Inspect(t.Context(), datadir.Options{Config: c})
	mustSucceed(t, err)
	defer dir.Close()
	found, err := dir.Check(t.Context(), datadir.CheckOptions{Content: true, Leaks: true})
	mustSucceed(t, err)
	return found.Faults
}
