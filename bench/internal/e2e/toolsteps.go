package e2e

import (
	"context"
	_ "embed" // boto3.py
	"fmt"
	"net/http"
	"os"
	"strings"
)

func newGetRequest(ctx context.Context, url string) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
}

var awsSteps = []toolStep{
	{"make a bucket", func(ctx context.Context, w *toolSession) error {
		// Debian 12's version ignores AWS_ENDPOINT_URL. "make clients" tests that variable with a current version.
		w.commonArgs = []string{"--endpoint-url", "http://" + w.endpoint}
		_, err := w.runTool(ctx, "s3", "mb", "s3://"+w.bucket)
		return err
	}},
	{"64 MiB both ways", func(ctx context.Context, w *toolSession) error {
		return w.checkRoundTrip(ctx, "big.back",
			[]string{"s3", "cp", "--no-progress", "big", "s3://" + w.bucket + "/big"},
			[]string{"s3", "cp", "--no-progress", "s3://" + w.bucket + "/big", "big.back"})
	}},
	{"64 MiB both ways, in one request", func(ctx context.Context, w *toolSession) error {
		return w.checkRoundTrip(ctx, "one.back",
			[]string{"s3api", "put-object", "--bucket", w.bucket, "--key", "one", "--body", "big"},
			[]string{"s3api", "get-object", "--bucket", w.bucket, "--key", "one", "one.back"})
	}},
	{"list 1,500 keys by pages and delimiters", func(ctx context.Context, w *toolSession) error {
		return w.checkListings(ctx, []string{"s3", "ls", "--recursive", "s3://" + w.bucket + "/list/"},
			[]string{"s3", "ls", "s3://" + w.bucket + "/list/"}, "PRE f")
	}},
	{"CORS rules", func(ctx context.Context, w *toolSession) error {
		const rules = `{"CORSRules": [{"AllowedOrigins": ["https://app.example"],
			"AllowedMethods": ["GET"]}]}`
		about := []string{"--bucket", w.bucket}
		err := w.runToolEach(ctx, append([]string{"s3api", "put-bucket-cors", "--cors-configuration", rules},
			about...))
		if err != nil {
			return err
		}
		out, err := w.runTool(ctx, append([]string{"s3api", "get-bucket-cors"}, about...)...)
		if err != nil {
			return err
		}
		if err := expectLineCount(out, "https://app.example", 1); err != nil {
			return err
		}
		if err := w.runToolEach(ctx, append([]string{"s3api", "delete-bucket-cors"}, about...)); err != nil {
			return err
		}
		if _, err := w.runTool(ctx, append([]string{"s3api", "get-bucket-cors"}, about...)...); err == nil ||
			!strings.Contains(err.Error(), "NoSuchCORSConfiguration") {
			return fmt.Errorf("rules that were deleted: %w", err)
		}
		return nil
	}},
	{"lifecycle transitions", func(ctx context.Context, w *toolSession) error {
		const rules = `{"Rules": [{"ID": "cold", "Status": "Enabled", "Filter": {"Prefix": "cold/"},
			"Transitions": [{"Days": 0, "StorageClass": "GLACIER_IR"}],
			"NoncurrentVersionTransitions": [{"NoncurrentDays": 1, "StorageClass": "GLACIER_IR"}]}]}`
		_, err := w.runTool(ctx, "s3api", "put-bucket-lifecycle-configuration", "--bucket", w.bucket,
			"--lifecycle-configuration", rules)
		if err != nil {
			return err
		}
		out, err := w.runTool(ctx, "s3api", "get-bucket-lifecycle-configuration", "--bucket", w.bucket)
		if err != nil {
			return err
		}
		return expectLineCount(out, "GLACIER_IR", 2)
	}},
	{"presigned GET", func(ctx context.Context, w *toolSession) error {
		// By default this client presigns with Signature Version 2.
		_, err := w.runTool(ctx, "configure", "set", "default.s3.signature_version", "s3v4")
		if err != nil {
			return err
		}
		out, err := w.runTool(ctx, "s3", "presign", "s3://"+w.bucket+"/big")
		if err != nil {
			return err
		}
		return w.checkPresignedGet(ctx, out, "big")
	}},
	{"sync a folder both ways, with a deletion", func(ctx context.Context, w *toolSession) error {
		remote := "s3://" + w.bucket + "/tree"
		if err := w.runToolEach(ctx, []string{"s3", "sync", "--no-progress", "tree", remote}); err != nil {
			return err
		}
		if err := os.Remove(w.path("tree/folder 1/file 1 ü+&.txt")); err != nil {
			return err
		}
		out, err := w.runTool(ctx, "s3", "sync", "--no-progress", "--delete", "tree", remote)
		if err != nil {
			return err
		}
		if n := strings.Count(out, "\n"); n != 1 {
			return fmt.Errorf("the second sync did %d things, want 1: %s", n, out)
		}
		if err := w.runToolEach(ctx, []string{"s3", "sync", "--no-progress", remote, "tree.back"}); err != nil {
			return err
		}
		return w.compareTrees("tree", "tree.back")
	}},
	{"remove everything and the bucket", func(ctx context.Context, w *toolSession) error {
		return w.runToolEach(ctx, []string{"s3", "rb", "--force", "s3://" + w.bucket})
	}},
}

//go:embed boto3.py
var boto3Program string

// boto3Step returns a step that runs the named function of the embedded boto3.py.
func boto3Step(function string) func(context.Context, *toolSession) error {
	return func(ctx context.Context, w *toolSession) error {
		return w.runToolEach(ctx, []string{"-c", boto3Program, function})
	}
}

var boto3Steps = []toolStep{
	{"make a bucket", boto3Step("make")},
	{"64 MiB both ways", boto3Step("big")},
	{"the same bytes", func(_ context.Context, w *toolSession) error { return w.compareFiles("big", "big.back") }},
	{"small and empty objects, and copies", boto3Step("small")},
	{"presigned PUT and GET", boto3Step("links")},
	{"temporary credentials", boto3Step("temporary")},
	{"1,500 keys for it to list", func(ctx context.Context, w *toolSession) error { return w.putManyKeys(ctx) }},
	{"list them, remove everything and the bucket", boto3Step("empty")},
}

var rcloneSteps = []toolStep{
	{"make a bucket", func(ctx context.Context, w *toolSession) error {
		conf := "[g]\ntype = s3\nprovider = Other\nenv_auth = true\nregion = us-east-1\nendpoint = http://" +
			w.endpoint + "\n"
		if err := os.WriteFile(w.path("rclone.conf"), []byte(conf), 0o600); err != nil {
			return err
		}
		w.commonArgs = []string{"--config", w.path("rclone.conf"), "--retries", "1"}
		return w.runToolEach(ctx, []string{"mkdir", "g:" + w.bucket})
	}},
	{"64 MiB both ways", func(ctx context.Context, w *toolSession) error {
		return w.checkRoundTrip(ctx, "big.back",
			[]string{"copyto", "--s3-upload-cutoff", "8M", "big", "g:" + w.bucket + "/big"},
			[]string{"copyto", "g:" + w.bucket + "/big", "big.back"})
	}},
	{"list 1,500 keys by pages and delimiters", func(ctx context.Context, w *toolSession) error {
		return w.checkListings(ctx, []string{"lsf", "-R", "--files-only", "g:" + w.bucket + "/list"},
			[]string{"lsf", "g:" + w.bucket + "/list"}, "/")
	}},
	{"presigned GET", func(ctx context.Context, w *toolSession) error {
		out, err := w.runTool(ctx, "link", "--expire", "10m", "g:"+w.bucket+"/big")
		if err != nil {
			return err
		}
		return w.checkPresignedGet(ctx, out, "big")
	}},
	{"sync a folder both ways, with a deletion, and check it", func(ctx context.Context, w *toolSession) error {
		remote := "g:" + w.bucket + "/tree"
		if err := w.runToolEach(ctx, []string{"sync", "tree", remote}); err != nil {
			return err
		}
		if err := os.Remove(w.path("tree/folder 1/file 1 ü+&.txt")); err != nil {
			return err
		}
		err := w.runToolEach(ctx, []string{"sync", "tree", remote}, []string{"check", "tree", remote},
			[]string{"sync", remote, "tree.back"})
		if err != nil {
			return err
		}
		return w.compareTrees("tree", "tree.back")
	}},
	{"remove everything and the bucket", func(ctx context.Context, w *toolSession) error {
		return w.runToolEach(ctx, []string{"purge", "g:" + w.bucket})
	}},
}

var s3cmdSteps = []toolStep{
	{"make a bucket", func(ctx context.Context, w *toolSession) error {
		w.commonArgs = []string{"--no-ssl", "--host", w.endpoint, "--host-bucket", w.endpoint,
			"--access_key", w.key.ID, "--secret_key", w.key.Secret, "--region", "us-east-1",
			"--no-progress", "--config", w.path("s3cfg")}
		if err := os.WriteFile(w.path("s3cfg"), []byte("[default]\n"), 0o600); err != nil {
			return err
		}
		return w.runToolEach(ctx, []string{"mb", "s3://" + w.bucket})
	}},
	{"64 MiB both ways", func(ctx context.Context, w *toolSession) error {
		return w.checkRoundTrip(ctx, "big.back",
			[]string{"put", "big", "s3://" + w.bucket + "/big"},
			[]string{"get", "s3://" + w.bucket + "/big", "big.back"})
	}},
	{"list 1,500 keys by pages and delimiters", func(ctx context.Context, w *toolSession) error {
		return w.checkListings(ctx, []string{"ls", "--recursive", "s3://" + w.bucket + "/list/"},
			[]string{"ls", "s3://" + w.bucket + "/list/"}, "DIR")
	}},
	{"sync a folder both ways, with a deletion", func(ctx context.Context, w *toolSession) error {
		remote := "s3://" + w.bucket + "/tree/"
		if err := w.runToolEach(ctx, []string{"sync", "tree/", remote}); err != nil {
			return err
		}
		if err := os.Remove(w.path("tree/folder 1/file 1 ü+&.txt")); err != nil {
			return err
		}
		if err := os.MkdirAll(w.path("tree.back"), 0o700); err != nil {
			return err
		}
		err := w.runToolEach(ctx, []string{"sync", "--delete-removed", "tree/", remote},
			[]string{"sync", remote, "tree.back/"})
		if err != nil {
			return err
		}
		return w.compareTrees("tree", "tree.back")
	}},
	{"remove everything and the bucket", func(ctx context.Context, w *toolSession) error {
		return w.runToolEach(ctx, []string{"del", "--recursive", "--force", "s3://" + w.bucket},
			[]string{"rb", "s3://" + w.bucket})
	}},
}

var resticSteps = []toolStep{
	{"make a repository", func(ctx context.Context, w *toolSession) error {
		w.env = append(w.env, "RESTIC_REPOSITORY=s3:http://"+w.endpoint+"/"+w.bucket+"/repo",
			"RESTIC_PASSWORD=correct horse", "RESTIC_CACHE_DIR="+w.path("cache"))
		return w.runToolEach(ctx, []string{"init"})
	}},
	{"back up 64 MiB and a folder, twice", func(ctx context.Context, w *toolSession) error {
		return w.runToolEach(ctx, []string{"backup", "big", "tree"}, []string{"backup", "big", "tree"})
	}},
	{"check, reading all data", func(ctx context.Context, w *toolSession) error {
		return w.runToolEach(ctx, []string{"check", "--read-data"})
	}},
	{"restore", func(ctx context.Context, w *toolSession) error {
		if err := w.runToolEach(ctx, []string{"restore", "latest", "--target", "back"}); err != nil {
			return err
		}
		if err := w.compareFiles("big", "back/big"); err != nil {
			return err
		}
		return w.compareTrees("tree", "back/tree")
	}},
	{"forget and prune", func(ctx context.Context, w *toolSession) error {
		return w.runToolEach(ctx, []string{"forget", "--keep-last", "1", "--prune"}, []string{"check"})
	}},
}

// checkListings stores many keys and lists them with the tool. The recursive listing must show every key, and
// the delimited one must show each folder on a line that contains folderMark.
func (s *toolSession) checkListings(ctx context.Context, recursive, delimited []string, folderMark string) error {
	if err := s.putManyKeys(ctx); err != nil {
		return err
	}
	out, err := s.runTool(ctx, recursive...)
	if err != nil {
		return err
	}
	if err := expectLineCount(out, "key ", listedKeys); err != nil {
		return err
	}
	if out, err = s.runTool(ctx, delimited...); err != nil {
		return err
	}
	return expectLineCount(out, folderMark, 30)
}

// checkRoundTrip uploads the file "big" and downloads it to the file named back, which must then be identical.
func (s *toolSession) checkRoundTrip(ctx context.Context, back string, upload, download []string) error {
	if err := s.runToolEach(ctx, upload, download); err != nil {
		return err
	}
	return s.compareFiles("big", back)
}
