//go:build linux

package clients

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/tags"

	"granary/bench/cluster"
	"granary/core/api/admin/bucketapi"
)

// replicationTimeout is how long the changes of one step may take to reach the destination.
const replicationTimeout = 2 * time.Minute

// replicationTrial replicates buckets to another store, and compares both sides through an independent client.
type replicationTrial struct {
	peer   peerStore
	locked bool // the store supports versioning and object lock, so a bucket with both is replicated too
}

var replicationTrials = []replicationTrial{{minioPeer, true}, {seaweedfsPeer, true}, {garagePeer, false},
	{cephPeer, true}}

func (t *replicationTrial) label() string { return "replicate-" + t.peer.name }

func (t *replicationTrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	home := filepath.Join(s.runDir, t.label())
	peer, err := s.startPeer(ctx, t.peer, filepath.Join(home, "peer"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, peer.Close()) }()
	store, _, err := cluster.StartDev(ctx, cluster.Options{Binary: s.binary, Folder: filepath.Join(home, "granary")})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	r := &replicatedBucket{node: store.Nodes[0], peer: peer, name: "plain"}
	if r.source, err = store.S3Client(0); err != nil {
		return nil, err
	}
	if r.replica, err = peer.S3Client(0); err != nil {
		return nil, err
	}
	buckets := "unversioned"
	if err = r.runScenario(ctx); err == nil && t.locked {
		r.name = "locked"
		r.locked = true
		buckets = "unversioned; versioned with object lock"
		err = r.runScenario(ctx)
	}
	slices.Sort(r.reported)
	return []string{t.peer.version, buckets, cmp.Or(strings.Join(slices.Compact(r.reported), ", "), "nothing")}, err
}

// replicatedBucket is a bucket that has the same name in granary and in the other store.
type replicatedBucket struct {
	node            *cluster.Node
	peer            *cluster.Cluster
	source, replica *minio.Core
	name            string
	locked          bool
	reported        []string // the features and keys that the status has reported as not replicated
}

// runScenario fills the bucket, enables replication, changes the objects, and compares both sides after each step.
func (r *replicatedBucket) runScenario(ctx context.Context) error {
	options := minio.MakeBucketOptions{ObjectLocking: r.locked}
	if err := errors.Join(r.source.MakeBucket(ctx, r.name, options), r.writeObjects(ctx)); err != nil {
		return err
	}
	if r.enableReplication(ctx) == nil {
		return errors.New("a destination that does not exist was accepted")
	}
	if err := r.replica.MakeBucket(ctx, r.name, options); err != nil {
		return err
	}
	for i, step := range []func(context.Context) error{r.enableReplication, r.changeObjects} {
		err := step(ctx)
		if err == nil {
			err = r.compare(ctx)
		}
		if err != nil {
			return fmt.Errorf("bucket %s, step %d: %w", r.name, i+1, err)
		}
	}
	return nil
}

func (r *replicatedBucket) enableReplication(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, r.node.Binary(), "bucket", "replicate", r.name, "http://"+r.peer.Nodes[0].S3,
		"--key", r.peer.Key.ID, "--region", cluster.Region, "--deletions")
	cmd.Env, cmd.Stdin = r.node.Env(), strings.NewReader(r.peer.Key.Secret+"\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("bucket replicate: %w: %s", err, out)
	}
	return nil
}

func (r *replicatedBucket) put(ctx context.Context, key, content string, o minio.PutObjectOptions) error {
	o.SendContentMd5 = true
	_, err := r.source.Client.PutObject(ctx, r.name, key, strings.NewReader(content), int64(len(content)), o)
	return err
}

// largeMetadata leaves no room for the record of the source version.
var largeMetadata = minio.PutObjectOptions{UserMetadata: map[string]string{"Note": strings.Repeat("x", 2000)}}

func (r *replicatedBucket) writeObjects(ctx context.Context) error {
	errs := []error{
		r.put(ctx, "headers", "same", minio.PutObjectOptions{
			ContentType:        "text/plain",
			CacheControl:       "no-store",
			ContentDisposition: "inline",
			ContentLanguage:    "fr",
			UserMetadata:       map[string]string{"Color": "red"},
		}),
		r.put(ctx, "tags", "same", minio.PutObjectOptions{UserTags: map[string]string{"state": "old"}}),
		r.put(ctx, "parts", strings.Repeat("0123456789abcdef", 400_000), minio.PutObjectOptions{PartSize: 5 << 20}),
		r.put(ctx, "metadata", "first", largeMetadata),
		r.put(ctx, "empty", "", minio.PutObjectOptions{}),
	}
	for _, key := range []string{"a b+c&d=ü", "deleted", "retained", "lead", "/lead", "x/y", "x//y"} {
		errs = append(errs, r.put(ctx, key, "content of "+key, minio.PutObjectOptions{}))
	}
	return errors.Join(append(errs, r.setRetention(ctx, minio.Governance))...)
}

// changeObjects makes changes that leave the content and the number of tags as they were, and some others.
func (r *replicatedBucket) changeObjects(ctx context.Context) error {
	state, err := tags.MapToObjectTags(map[string]string{"state": "new"})
	return errors.Join(err, r.put(ctx, "headers", "same", minio.PutObjectOptions{ContentType: "text/plain"}),
		r.source.PutObjectTagging(ctx, r.name, "tags", state, minio.PutObjectTaggingOptions{}),
		r.put(ctx, "metadata", "second", largeMetadata),
		r.source.RemoveObject(ctx, r.name, "deleted", minio.RemoveObjectOptions{}),
		r.setRetention(ctx, minio.Compliance))
}

// retainUntil is the end of every retention in the trial.
var retainUntil = time.Now().Add(24 * time.Hour).Truncate(time.Second).UTC()

func (r *replicatedBucket) setRetention(ctx context.Context, mode minio.RetentionMode) error {
	if !r.locked {
		return nil
	}
	return r.source.PutObjectRetention(ctx, r.name, "retained",
		minio.PutObjectRetentionOptions{Mode: &mode, RetainUntilDate: &retainUntil, GovernanceBypass: true})
}

// awaitBacklog waits until only keys that the destination would merge are pending, and returns the status.
func (r *replicatedBucket) awaitBacklog(ctx context.Context) (s *bucketapi.ReplicationStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	err = cluster.Poll(ctx, time.Second, func() error {
		var to bucketapi.ReplicationTarget
		out, err := r.node.RunCommand(context.WithoutCancel(ctx), "bucket", "replicate", r.name, "--json")
		if err = cmp.Or(err, json.Unmarshal([]byte(out), &to)); err != nil {
			return err
		}
		unexplained := func(k bucketapi.PendingKey) bool { return !strings.Contains(k.Error, "slashes") }
		if s = to.State; s == nil || s.Listing || slices.ContainsFunc(s.PendingKeys, unexplained) ||
			(s.Pending > 0 && len(s.PendingKeys) == 0) {
			return fmt.Errorf("replication has not caught up: %s", out)
		}
		return nil
	})
	return s, err
}

// compare checks that both sides are equal, except for what the status reports.
func (r *replicatedBucket) compare(ctx context.Context) error {
	s, err := r.awaitBacklog(ctx)
	if err != nil {
		return err
	}
	r.reported = append(r.reported, s.Unsupported...)
	withTags := !slices.Contains(s.Unsupported, "tags")
	want, err := r.describeBucket(ctx, r.source, withTags)
	if err != nil {
		return err
	}
	for _, k := range s.PendingKeys {
		r.reported = append(r.reported, "the key `"+k.Key+"`")
		want = slices.DeleteFunc(want, func(line string) bool { return strings.HasPrefix(line, k.Key+"\t") })
	}
	got, err := r.describeBucket(ctx, r.replica, withTags)
	if err == nil && !slices.Equal(got, want) {
		err = fmt.Errorf("the destination has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return err
}

// describeBucket returns a line for each version in the bucket, ordered by key and then as the store lists them.
func (r *replicatedBucket) describeBucket(ctx context.Context, c *minio.Core, withTags bool) ([]string, error) {
	var all []minio.ObjectInfo
	options := minio.ListObjectsOptions{Recursive: true, WithVersions: r.locked}
	for o := range c.Client.ListObjects(ctx, r.name, options) {
		if o.Err != nil {
			return nil, o.Err
		}
		all = append(all, o)
	}
	slices.SortStableFunc(all, func(a, b minio.ObjectInfo) int { return strings.Compare(a.Key, b.Key) })
	var lines []string
	for _, o := range all {
		if o.IsDeleteMarker {
			lines = append(lines, fmt.Sprintf("%s\tdelete marker, latest: %v", o.Key, o.IsLatest))
			continue
		}
		line, err := r.describeVersion(ctx, c, o, withTags)
		if err != nil {
			return nil, fmt.Errorf("%q: %w", o.Key, err)
		}
		lines = append(lines, line)
	}
	return lines, nil
}

func (r *replicatedBucket) describeVersion(ctx context.Context, c *minio.Core, o minio.ObjectInfo, withTags bool) (
	string, error) {
	body, info, h, err := c.GetObject(ctx, r.name, o.Key, minio.GetObjectOptions{VersionID: o.VersionID})
	if err != nil {
		return "", err
	}
	defer body.Close()
	var content bytes.Buffer
	if _, err := io.Copy(&content, body); err != nil {
		return "", err
	}
	line := fmt.Sprintf("%s\t%x %s latest=%v note=%d", o.Key, md5.Sum(content.Bytes()), info.ETag, o.IsLatest,
		len(h.Get("X-Amz-Meta-Note")))
	for _, name := range []string{"Content-Type", "Cache-Control", "Content-Disposition", "Content-Language",
		"X-Amz-Meta-Color", "X-Amz-Object-Lock-Mode"} {
		line += fmt.Sprintf(" %q", h.Get(name))
	}
	if !withTags {
		return line, nil
	}
	set, err := c.GetObjectTagging(ctx, r.name, o.Key, minio.GetObjectTaggingOptions{VersionID: o.VersionID})
	if err != nil {
		return "", err
	}
	return line + " " + set.String(), nil
}
