//go:build linux

package clients

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
)

// importTrial imports buckets from a real store, and checks the result with an independent S3 client.
type importTrial struct {
	peer  peerStore
	steps []importStep
}

// importStep fills a bucket of the source, imports it and checks the copy.
type importStep struct {
	name string // also of the bucket
	run  func(*importSession, context.Context) error
}

var (
	importObjects  = importStep{"objects", (*importSession).checkObjects}
	importSettings = importStep{"settings", (*importSession).checkSettings}
	importVersions = importStep{"versions", (*importSession).checkVersions}
	importNull     = importStep{"null-versions", (*importSession).checkNullVersions}
	importLocks    = importStep{"locks", (*importSession).checkLocks}
	importUnlisted = importStep{"unlisted", (*importSession).checkUnlisted}
)

var importTrials = []importTrial{
	{withFastScanner(minioPeer), []importStep{importUnlisted, importObjects, importSettings, importVersions,
		importLocks}},
	{seaweedfsPeer, []importStep{importObjects, importSettings, importVersions, importLocks}},
	{garagePeer, []importStep{importObjects, importSettings}},
	{cephPeer, []importStep{importObjects, importSettings, importVersions, importLocks}},
	{versitygwPeer, []importStep{importObjects, importVersions, importNull, importLocks}},
}

// withFastScanner makes MinIO count its objects within seconds.
func withFastScanner(p peerStore) peerStore {
	p.start = func(ctx context.Context, o cluster.Options) (*cluster.Cluster, error) {
		o.Env = append(o.Env, "MINIO_SCANNER_SPEED=fastest")
		return cluster.StartMinIO(ctx, o)
	}
	return p
}

func (t *importTrial) label() string { return "import-" + t.peer.name }

func (t *importTrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	w := &importSession{peer: t.peer.name, home: filepath.Join(s.runDir, t.label())}
	stop, err := w.startStores(ctx, s, t.peer)
	if err != nil {
		return nil, err
	}
	defer stop()
	var names []string
	for _, step := range t.steps {
		w.bucket, names = step.name, append(names, step.name)
		stepErr := w.from.MakeBucket(ctx, w.bucket,
			minio.MakeBucketOptions{ObjectLocking: w.bucket == importLocks.name})
		if stepErr == nil {
			stepErr = step.run(w, ctx)
		}
		if stepErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", step.name, stepErr))
		}
	}
	return []string{t.peer.version, strings.Join(names, ", ")}, err
}

// importSession holds the two stores of an importTrial, and the bucket of the current step.
type importSession struct {
	peer, home, bucket  string
	source, destination *cluster.Cluster
	from, to            *minio.Client
}

// startStores starts the source and the destination, and creates their clients. Unless it fails, the caller must call
// stop.
func (s *importSession) startStores(ctx context.Context, e *testEnv, peer peerStore) (stop func(), err error) {
	if s.source, err = e.startPeer(ctx, peer, s.home); err != nil {
		return nil, err
	}
	if s.destination, _, err = cluster.StartDev(ctx, cluster.Options{Binary: e.binary, Folder: s.home}); err != nil {
		s.source.Close()
		return nil, err
	}
	stop = func() {
		s.destination.Close()
		s.source.Close()
	}

	from, fromErr := s.source.S3Client(0)
	to, toErr := s.destination.S3Client(0)
	if err := errors.Join(fromErr, toErr); err != nil {
		stop()
		return nil, err
	}
	s.from, s.to = from.Client, to.Client
	return stop, nil
}

// runImport imports the bucket. It fails unless no key differs, the receipt lists exactly the given properties
// as not imported, and the exit code agrees.
func (s *importSession) runImport(ctx context.Context, omitted string, flags ...string) error {
	n := s.destination.Nodes[0]
	cmd := exec.CommandContext(ctx, n.Binary(), append([]string{"import", "http://" + s.source.Nodes[0].S3, s.bucket,
		"--key", s.source.Key.ID, "--json"}, flags...)...)
	var stderr bytes.Buffer
	cmd.Env = n.Env()
	cmd.Stdin = strings.NewReader(s.source.Key.Secret + "\n")
	cmd.Stderr = &stderr
	out, exit := cmd.Output()
	var receipts []struct {
		Different   int
		NotImported []struct{ Property string } `json:"not_imported"`
	}
	if err := json.Unmarshal(out, &receipts); err == nil && len(receipts) == 1 {
		var got []string
		for _, o := range receipts[0].NotImported {
			got = append(got, o.Property)
		}
		if receipts[0].Different == 0 && strings.Join(got, ",") == omitted && (exit == nil) == (omitted == "") {
			return nil
		}
	}
	return fmt.Errorf("import %q, expected to omit %q: %v\n%s%s", flags, omitted, exit,
		outputTail(string(out)), &stderr)
}

// put stores an object in the source, and returns its version ID.
func (s *importSession) put(ctx context.Context, key, text string, o minio.PutObjectOptions) (string, error) {
	o.SendContentMd5 = true
	info, err := s.from.PutObject(ctx, s.bucket, key, strings.NewReader(text), int64(len(text)), o)
	return info.VersionID, err
}

// putEach stores objects whose content is their key.
func (s *importSession) putEach(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		if _, err := s.put(ctx, key, key, minio.PutObjectOptions{}); err != nil {
			return err
		}
	}
	return nil
}

// describeObject returns the content and properties of a key's current version, as text.
func (s *importSession) describeObject(ctx context.Context, c *minio.Client, key string) (string, error) {
	body, info, h, err := minio.Core{Client: c}.GetObject(ctx, s.bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return "", err
	}
	defer body.Close()
	if s.peer == versitygwPeer.name { // which shows locks only in a response to HEAD
		head, err := c.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
		if err != nil {
			return "", err
		}
		h = head.Metadata
	}
	if s.peer == cephPeer.name && s.bucket == "locks" { // a new retention changes the date, but not in listings
		info.LastModified = time.Time{}
	}
	content, err := io.ReadAll(body)
	until, _ := time.Parse(time.RFC3339, h.Get("X-Amz-Object-Lock-Retain-Until-Date"))
	return fmt.Sprintln(info.ETag, info.LastModified, info.ContentType, info.UserMetadata, info.UserTagCount,
		cmp.Or(h.Get("X-Amz-Storage-Class"), "STANDARD"), h.Get("X-Amz-Object-Lock-Mode"), until.Unix(),
		h.Get("X-Amz-Object-Lock-Legal-Hold") == "ON", string(content)), err
}

// compareObjects checks that the current versions of some keys are equal in both stores.
func (s *importSession) compareObjects(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		want, wantErr := s.describeObject(ctx, s.from, key)
		got, err := s.describeObject(ctx, s.to, key)
		if err := errors.Join(wantErr, err); err != nil || got != want {
			return errors.Join(fmt.Errorf("%q is %.200q, want %.200q", key, got, want), err)
		}
	}
	return nil
}

// checkObjects imports more than a page of objects, whose keys sort differently as paths and as bytes.
func (s *importSession) checkObjects(ctx context.Context) error {
	keys := []string{"photos.zip", "photos-old/a", "photos0", "a folder/ü+&=.txt"}
	for n := range 1010 {
		keys = append(keys, fmt.Sprintf("photos/%04d.jpg", n))
	}
	rich := minio.PutObjectOptions{ContentType: "text/x", UserMetadata: map[string]string{"Color": "red"}}
	if s.peer != garagePeer.name { // which has neither
		rich.UserTags, rich.StorageClass = map[string]string{"kind": "rich"}, "REDUCED_REDUNDANCY"
	}
	if s.peer == cephPeer.name { // which has only the classes that its operator defines
		rich.StorageClass = ""
	}
	_, richErr := s.put(ctx, "rich", "content", rich)
	_, largeErr := s.put(ctx, "large", strings.Repeat("0123456789", 1_100_000),
		minio.PutObjectOptions{PartSize: 5 << 20})
	// The pause separates the objects' dates from the time of the import.
	if err := errors.Join(s.putEach(ctx, keys...), richErr, largeErr, harness.Sleep(ctx, time.Second)); err != nil {
		return err
	}
	if err := errors.Join(s.runImport(ctx, ""), s.compareObjects(ctx, append(keys, "rich", "large")...)); err != nil {
		return err
	}
	if _, err := s.put(ctx, "photos.zip", "overwritten", minio.PutObjectOptions{}); err != nil {
		return err
	}
	return errors.Join(s.runImport(ctx, ""), s.compareObjects(ctx, "photos.zip"))
}

// checkVersions imports a history that spans all versioning states, and again after a version was deleted.
func (s *importSession) checkVersions(ctx context.Context) error {
	var middle string
	put := func(key, text string) (err error) {
		middle, err = s.put(ctx, key, text, minio.PutObjectOptions{})
		return err
	}
	err := errors.Join(put("early", "1"), s.from.EnableVersioning(ctx, s.bucket), put("early", "22"),
		put("gone", "1"), s.from.RemoveObject(ctx, s.bucket, "gone", minio.RemoveObjectOptions{}),
		put("k", "1"), put("k", "22"))
	deleted := minio.RemoveObjectOptions{VersionID: middle}
	if err := errors.Join(err, put("k", "333"), s.from.SuspendVersioning(ctx, s.bucket), put("k", "4444")); err != nil {
		return err
	}
	check := func() error {
		if err := errors.Join(s.runImport(ctx, ""), s.compareObjects(ctx, "early", "k")); err != nil {
			return err
		}
		var got []string
		for v := range s.to.ListObjects(ctx, s.bucket, minio.ListObjectsOptions{WithVersions: true}) {
			got = append(got, fmt.Sprint(v.Key, v.Size))
		}
		want := strings.Fields("early2 early1 gone0 gone1 k4 k3 k2 k1")
		if status, err := s.to.GetBucketVersioning(ctx, s.bucket); !slices.Equal(got, want) || !status.Suspended() {
			return errors.Join(fmt.Errorf("versions %q and status %q, want %q", got, status.Status, want), err)
		}
		return nil
	}
	return errors.Join(check(), s.from.RemoveObject(ctx, s.bucket, "k", deleted), check())
}

// checkNullVersions imports objects from before versioning. One of them has been overwritten, and ends the first page
// of the listing of versions. It is followed by keys with every kind of history.
func (s *importSession) checkNullVersions(ctx context.Context) error {
	keys := []string{"a-folder/", "boundary", "deleted-old", "overwritten"}
	for n := range 995 {
		keys = append(keys, fmt.Sprintf("a/%03d", n))
	}
	_, taggedErr := s.put(ctx, "a-tagged", "1", minio.PutObjectOptions{
		ContentType:  "text/x",
		UserMetadata: map[string]string{"Color": "red"},
		UserTags:     map[string]string{"kind": "old"},
	})
	_, largeErr := s.put(ctx, "a-large", strings.Repeat("0123456789", 600_000),
		minio.PutObjectOptions{PartSize: 5 << 20})
	_, folderErr := s.put(ctx, keys[0], "", minio.PutObjectOptions{})
	remove := func(key string) error { return s.from.RemoveObject(ctx, s.bucket, key, minio.RemoveObjectOptions{}) }
	err := errors.Join(taggedErr, largeErr, folderErr, s.putEach(ctx, keys[1:]...),
		s.from.EnableVersioning(ctx, s.bucket),
		s.putEach(ctx, "boundary", "deleted-new", "new", "overwritten", "revived"),
		remove("deleted-new"), remove("deleted-old"), remove("revived"),
		s.putEach(ctx, "revived", "revived"))
	if err != nil {
		return err
	}
	if err := s.runImport(ctx, ""); err != nil {
		return err
	}

	// Each history is written newest first, with v for a version and x for a delete marker.
	got := map[string]string{}
	for v := range s.to.ListObjects(ctx, s.bucket, minio.ListObjectsOptions{WithVersions: true, Recursive: true}) {
		got[v.Key] += map[bool]string{false: "v", true: "x"}[v.IsDeleteMarker]
	}
	for key, want := range map[string]string{
		"a-folder/":   "v",
		"boundary":    "vv",
		"deleted-new": "xv",
		"deleted-old": "xv",
		"overwritten": "vv",
		"revived":     "vvxv",
	} {
		if got[key] != want {
			return fmt.Errorf("%q has the history %q, want %q", key, got[key], want)
		}
	}
	return s.compareObjects(ctx, append(keys[3:], "a-tagged", "a-large", "boundary", "new", "revived")...)
}

// checkLocks imports a retention and a legal hold, and then an extension of the retention.
func (s *importSession) checkLocks(ctx context.Context) error {
	mode, until := minio.Compliance, time.Now().Add(time.Hour).Truncate(time.Second)
	_, err := s.put(ctx, "locked", "1", minio.PutObjectOptions{
		Mode:            mode,
		RetainUntilDate: until,
		LegalHold:       minio.LegalHoldEnabled,
	})
	days, unit := uint(1), minio.Days
	if err := errors.Join(err, s.putEach(ctx, "free"),
		s.from.SetObjectLockConfig(ctx, s.bucket, &mode, &days, &unit)); err != nil {
		return err
	}
	until = until.Add(time.Hour)
	if err := errors.Join(s.runImport(ctx, ""), s.compareObjects(ctx, "locked", "free"),
		s.from.PutObjectRetention(ctx, s.bucket, "locked", minio.PutObjectRetentionOptions{
			Mode:            &mode,
			RetainUntilDate: &until,
		}), s.runImport(ctx, ""), s.compareObjects(ctx, "locked")); err != nil {
		return err
	}
	if _, got, _, _, err := s.to.GetObjectLockConfig(ctx, s.bucket); got == nil || *got != mode {
		return errors.Join(errors.New("the default retention is missing"), err)
	}
	return nil
}

// checkUnlisted imports from MinIO two objects that its listings omit: one that read-through has served, and
// one that is named in a file.
func (s *importSession) checkUnlisted(ctx context.Context) error {
	keys, file := []string{"docs", "docs/served", "docs/b/named"}, filepath.Join(s.home, "keys")
	if err := errors.Join(s.putEach(ctx, keys...), os.WriteFile(file, []byte(keys[2]+"\n"), 0o600)); err != nil {
		return err
	}
	counting, cancel := context.WithTimeout(ctx, 3*time.Minute) // until MinIO's scanner has seen the bucket
	defer cancel()
	if err := cluster.Poll(counting, 2*time.Second, func() error { return s.runImport(ctx, "count") }); err != nil {
		return err
	}
	return errors.Join(s.runImport(ctx, "count", "--read-through"), s.compareObjects(ctx, keys[1]),
		s.runImport(ctx, "", "--read-through", "--keys", file), s.compareObjects(ctx, keys...))
}
