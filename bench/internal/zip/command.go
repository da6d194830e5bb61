// Package zip implements "bench zip", which downloads a folder of 5 GiB from a real node through a share link. It
// measures the node's memory, checks the archive with four independent readers, and revokes the link during a
// second download. It needs unzip, bsdtar, python3 and 11 GiB of disk space.
package zip

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/bench/report"
	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
)

// The targets.
const (
	growthBytesMax = 64 << 20
	stopDelayMax   = 10 * time.Second
)

const bucket, folder = "photos", "trip/"

// fileSizes starts with a file that needs ZIP64, and that is sent while the small files behind it are prefetched.
var fileSizes = slices.Concat([]int64{4320 << 20}, slices.Repeat([]int64{512 << 10, 512 << 10, 3 << 20}, 200))

func fileName(i int) string { return fmt.Sprintf("été/%03d.jpg", i) }

func fileContent(i int) content.Content {
	return content.Content{ID: uint64(i + 1), Size: fileSizes[i]}
}

// Main runs the zip subcommand. It fails if a target is missed.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	var binary string
	h.GranaryFlag(&binary)
	h.ResultsFlag()
	if err := h.Setup(ctx); err != nil {
		return err
	}
	c, err := cluster.StartFirstNode(ctx, cluster.Options{Binary: binary, Folder: h.Dir}, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	link, err := shareFolder(ctx, c)
	if err != nil {
		return err
	}

	// The restart resets the peak, and keeps the download from reusing the memory of the uploads.
	node, file := c.Nodes[0], filepath.Join(h.Dir, "trip.zip")
	if err := node.Stop(ctx); err != nil {
		return err
	}
	if _, err := node.Restart(ctx); err != nil {
		return err
	}
	before, err := node.Usage()
	if err != nil {
		return err
	}
	if err := saveArchive(ctx, link, file); err != nil {
		return err
	}
	after, err := node.Usage()
	if err != nil {
		return err
	}
	delay, err := measureRevocation(ctx, node, link)
	if err := errors.Join(err, checkContent(file), checkWithOtherReaders(ctx, file)); err != nil {
		return err
	}

	growth := after.PeakRSS - before.RSS
	if growth > growthBytesMax {
		err = fmt.Errorf("the node's memory grew by %d bytes, want at most %d", growth, growthBytesMax)
	}
	mebibytes := func(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
	seconds := func(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
	table := report.MarkdownTable([]string{"", "measured", "target"}, [][]string{
		{"Resident memory before the download", mebibytes(before.RSS), ""},
		{"Growth to the peak", mebibytes(growth), "≤ " + mebibytes(growthBytesMax)},
		{"CPU time of the node", seconds(after.CPU - before.CPU), ""},
		{"From the revocation to the broken connection", seconds(delay), "≤ " + seconds(stopDelayMax)},
	})
	return errors.Join(err, h.WriteReport("zip.md", fmt.Sprintf("# A ZIP download of 5 GiB\n\nWritten by "+
		"`go run ./bench zip`. %s.\n\nA guest downloads %d files through a share link from a single node that has "+
		"just started. One file exceeds 4 GiB.\nGo's archive/zip compared the content, and unzip, bsdtar and Python "+
		"verified the checksums. The link is revoked\nduring a second download, within the large file.\n\n%s",
		h.MachineInfo, len(fileSizes), table)))
}

// shareFolder uploads the files, and returns a link to them.
func shareFolder(ctx context.Context, c *cluster.Cluster) (link peopleapi.ShareLink, err error) {
	if err := c.CreateDefaultKey(ctx); err != nil {
		return link, err
	}
	s3, err := c.S3Client(0)
	if err != nil {
		return link, err
	}
	if err := s3.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
		return link, err
	}
	for i, size := range fileSizes {
		if _, err := s3.PutObject(ctx, bucket, folder+fileName(i), fileContent(i).Reader(), size, "", "",
			minio.PutObjectOptions{DisableContentSha256: true}); err != nil {
			return link, err
		}
	}
	var in peopleapi.CreateShareLinkRequest
	in.Bucket = bucket
	in.Prefix = folder
	in.ValidSeconds = 24 * 3600
	err = admin.CreateShareLink.Call(ctx, c.Nodes[0].AdminClient(time.Minute), in, &link)
	return link, err
}

// startDownload makes the requests of "Download all", and returns the archive as a stream.
func startDownload(ctx context.Context, link peopleapi.ShareLink) (io.ReadCloser, error) {
	endpoint, token, _ := strings.Cut(link.URL, "/.share#")
	body, err := sendRequest(ctx, http.MethodPost, endpoint+"/.share", token, `{"op":"zip"}`)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	var signed struct{ URL string }
	if err := json.NewDecoder(body).Decode(&signed); err != nil {
		return nil, err
	}
	return sendRequest(ctx, http.MethodGet, endpoint+signed.URL, "", "")
}

func sendRequest(ctx context.Context, method, url, token, body string) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("%s %s: %s", method, r.URL.Path, resp.Status)
	}
	return resp.Body, nil
}

func saveArchive(ctx context.Context, link peopleapi.ShareLink, file string) error {
	body, err := startDownload(ctx, link)
	if err != nil {
		return err
	}
	defer body.Close()
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, body)
	return errors.Join(err, f.Close())
}

// measureRevocation deletes the link during a download, and returns the time until the download fails.
func measureRevocation(ctx context.Context, node *cluster.Node, link peopleapi.ShareLink) (time.Duration, error) {
	body, err := startDownload(ctx, link)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	if _, err := io.CopyN(io.Discard, body, 100<<20); err != nil {
		return 0, err
	}
	start := time.Now()
	if err := admin.DeleteShareLink.For(link.ID).Call(ctx, node.AdminClient(time.Minute), nil, nil); err != nil {
		return 0, err
	}
	for time.Since(start) < stopDelayMax { // at 100 MiB/s or less, which stays within the first file
		if _, err := io.CopyN(io.Discard, body, 1<<20); err == io.EOF {
			return 0, errors.New("the revoked download ended as if it were complete")
		} else if err != nil {
			return time.Since(start), ctx.Err()
		}
		time.Sleep(10 * time.Millisecond)
	}
	return 0, fmt.Errorf("the download still runs %v after the revocation", stopDelayMax)
}

// checkContent compares every byte of the archive's files with the uploads.
func checkContent(file string) error {
	r, err := zip.OpenReader(file)
	if err != nil {
		return err
	}
	defer r.Close()
	for i := range fileSizes {
		f, err := r.Open(fileName(i))
		if err != nil {
			return err
		}
		got, err := content.ReadAndVerify(f)
		if f.Close(); err != nil || got != fileContent(i) {
			return errors.Join(fmt.Errorf("%s differs from its upload", fileName(i)), err)
		}
	}
	return nil
}

func checkWithOtherReaders(ctx context.Context, file string) error {
	for _, script := range []string{
		`unzip -tq "$0"`,
		`bsdtar -xOf "$0" >/dev/null`,
		`cat "$0" | bsdtar -xOf - >/dev/null`, // without the central directory
		`python3 -c 'import sys, zipfile; sys.exit(zipfile.ZipFile(sys.argv[1]).testzip())' "$0"`,
	} {
		cmd := exec.CommandContext(ctx, "sh", "-c", script, file)
		cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %.1000s", script, err, out)
		}
	}
	return nil
}
