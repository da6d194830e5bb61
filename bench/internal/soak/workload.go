package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing/iotest"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/core/api/k2v/client"
	"granary/core/s3/auth"
)

const (
	plainBucket, versionedBucket = "plain", "versioned"
	// liveObjects is the number of keys in use in plainBucket.
	liveObjects = 300
	// absent stands for a missing object among content IDs.
	absent uint64 = 0
)

// objectSizes covers contents that are stored in the B-tree, in value files and in blocks.
var objectSizes = []int64{200, 1000, 8 << 10, 16 << 10, 100 << 10}

// errWrongRead marks the errors that end a run.
var errWrongRead = errors.New("wrong result of a read")

// trackedObject is a key and the content IDs that a read of it may return: that of the last acknowledged write, and
// those of the failed writes since. Unlike a full history, this takes constant memory however long the run is.
type trackedObject struct {
	key     string
	allowed []uint64
}

// recordWrite records the outcome of a write, and returns err.
func (o *trackedObject) recordWrite(id uint64, err error) error {
	if err == nil {
		o.allowed = nil
	}
	o.allowed = append(o.allowed, id)
	return err
}

// workload is one sequential client, which sends each operation to a random node.
type workload struct {
	cluster           *cluster.Cluster
	s3                []*minio.Core // by node
	offline           []atomic.Bool // by node
	objects           [liveObjects]trackedObject
	lastID            uint64
	attempted, failed int

	mu        sync.Mutex
	latencies map[string][]time.Duration // of the successful operations since the last sample
}

// operation is a kind of request, or a sequence of requests that leaves no data behind.
type operation struct {
	name   string
	weight int // relative frequency
	run    func(w *workload, ctx context.Context, node int) error
}

var operations = []operation{
	{"PUT", 120, (*workload).putObject},
	{"GET", 120, (*workload).getObject},
	{"DELETE", 30, (*workload).retireKey},
	{"version", 15, (*workload).churnVersion},
	{"K2V item", 15, (*workload).churnItem},
	{"upload", 5, (*workload).abandonUpload},
	{"bucket", 2, (*workload).churnBucket},
	{"access key", 1, (*workload).churnAccessKey},
}

// newWorkload creates the clients and the buckets.
func newWorkload(ctx context.Context, c *cluster.Cluster) (*workload, error) {
	w := &workload{cluster: c, offline: make([]atomic.Bool, len(c.Nodes)), latencies: map[string][]time.Duration{}}
	for i := range c.Nodes {
		s3, err := c.S3Client(i)
		if err != nil {
			return nil, err
		}
		w.s3 = append(w.s3, s3)
	}
	for i := range w.objects {
		w.objects[i] = trackedObject{w.newName(), []uint64{absent}}
	}
	return w, errors.Join(w.s3[0].MakeBucket(ctx, plainBucket, minio.MakeBucketOptions{}),
		w.s3[0].MakeBucket(ctx, versionedBucket, minio.MakeBucketOptions{}),
		w.s3[0].EnableVersioning(ctx, versionedBucket))
}

// run sends operations until ctx ends. It returns an error only for a wrong read.
func (w *workload) run(ctx context.Context, pause time.Duration) error {
	var choices []operation
	for _, op := range operations {
		choices = append(choices, slices.Repeat([]operation{op}, op.weight)...)
	}
	for harness.Sleep(ctx, pause) == nil {
		op := choices[rand.IntN(len(choices))]
		node := rand.IntN(len(w.s3))
		began := time.Now()
		if w.offline[node].Load() {
			node = 0
		}
		w.attempted++
		switch err := op.run(w, ctx, node); {
		case errors.Is(err, errWrongRead):
			return err
		case err == nil:
			w.mu.Lock()
			w.latencies[op.name] = append(w.latencies[op.name], time.Since(began))
			w.mu.Unlock()
		case ctx.Err() == nil:
			w.failed++
			fmt.Printf("%s at %s: %v\n", op.name, w.cluster.Nodes[node].Name, err)
		}
	}
	return nil
}

// takeLatencies returns the latencies since its last call, by operation. It may be called while the load runs.
func (w *workload) takeLatencies() map[string][]time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	taken := w.latencies
	w.latencies = map[string][]time.Duration{}
	return taken
}

// checkFailureRate tolerates a few failures, because a node may be killed in the middle of an operation.
func (w *workload) checkFailureRate() error {
	if w.failed*100 > w.attempted {
		return fmt.Errorf("%d of %d operations failed", w.failed, w.attempted)
	}
	return nil
}

// newName returns a name that has not been used before. Reused names would hide records that are never collected.
func (w *workload) newName() string {
	w.lastID++
	return fmt.Sprint("soak-", w.lastID)
}

func (w *workload) putNewContent(ctx context.Context, node int, bucket, key string) (uint64, minio.UploadInfo, error) {
	w.lastID++
	c := content.Content{ID: w.lastID, Size: objectSizes[rand.IntN(len(objectSizes))]}
	info, err := w.s3[node].PutObject(ctx, bucket, key, c.Reader(), c.Size, "", "", minio.PutObjectOptions{})
	return c.ID, info, err
}

func (w *workload) putObject(ctx context.Context, node int) error {
	o := &w.objects[rand.IntN(liveObjects)]
	id, _, err := w.putNewContent(ctx, node, plainBucket, o.key)
	return o.recordWrite(id, err)
}

func (w *workload) getObject(ctx context.Context, node int) error {
	return w.verifyObject(ctx, node, w.objects[rand.IntN(liveObjects)])
}

func (w *workload) verifyObject(ctx context.Context, node int, o trackedObject) error {
	found := content.Content{ID: absent}
	body, _, _, err := w.s3[node].GetObject(ctx, plainBucket, o.key, minio.GetObjectOptions{})
	if err == nil {
		defer body.Close()
		found, err = content.ReadAndVerify(body)
	}
	switch {
	case errors.Is(err, content.ErrCorrupt):
		return fmt.Errorf("%w: %s: %w", errWrongRead, o.key, err)
	case err != nil && minio.ToErrorResponse(err).Code != minio.NoSuchKey:
		return err
	case !slices.Contains(o.allowed, found.ID):
		return fmt.Errorf("%w: %s has content %d, want one of %v", errWrongRead, o.key, found.ID, o.allowed)
	}
	return nil
}

// verifyAllObjects reads every object through every node.
func (w *workload) verifyAllObjects(ctx context.Context) error {
	for node := range w.s3 {
		for _, o := range w.objects {
			if err := w.verifyObject(ctx, node, o); err != nil {
				return err
			}
		}
	}
	return nil
}

// retireKey deletes an object, checks that it is gone, and uses a new key in its place.
func (w *workload) retireKey(ctx context.Context, node int) error {
	o := &w.objects[rand.IntN(liveObjects)]
	err := o.recordWrite(absent, w.s3[node].RemoveObject(ctx, plainBucket, o.key, minio.RemoveObjectOptions{}))
	if err == nil {
		err = w.verifyObject(ctx, 0, *o)
		o.key = w.newName()
	}
	return err
}

func (w *workload) churnVersion(ctx context.Context, node int) error {
	const key = "draft"
	_, info, err := w.putNewContent(ctx, node, versionedBucket, key)
	if err != nil {
		return err
	}
	return w.s3[node].RemoveObject(ctx, versionedBucket, key, minio.RemoveObjectOptions{VersionID: info.VersionID})
}

func (w *workload) churnItem(ctx context.Context, node int) error {
	k2v := client.Client{
		HTTP:     http.DefaultClient,
		Endpoint: "http://" + w.cluster.Nodes[node].K2V,
		Bucket:   plainBucket,
		Region:   cluster.Region,
		Key:      auth.KeyID(w.cluster.Key.ID),
		Secret:   auth.Secret(w.cluster.Key.Secret),
		Now:      time.Now,
	}
	key := w.newName()
	token, err := k2v.Insert(ctx, "items", key, "", client.Value(key))
	if err == nil {
		_, err = k2v.Insert(ctx, "items", key, token, nil)
	}
	return err
}

// abandonUpload uploads one part, breaks the connection in the middle of the second, and aborts the upload.
func (w *workload) abandonUpload(ctx context.Context, node int) error {
	s3, key := w.s3[node], w.newName()
	id, err := s3.NewMultipartUpload(ctx, plainBucket, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	part, options := content.Content{ID: w.lastID, Size: 100 << 10}, minio.PutObjectPartOptions{}
	_, err = s3.PutObjectPart(ctx, plainBucket, key, id, 1, part.Reader(), part.Size, options)
	broken := io.MultiReader(part.Reader(), iotest.ErrReader(errors.New("the client gave up")))
	if _, brokenErr := s3.PutObjectPart(ctx, plainBucket, key, id, 2, broken, 2*part.Size, options); brokenErr == nil {
		err = errors.New("an incomplete part was accepted")
	}
	return errors.Join(err, s3.AbortMultipartUpload(ctx, plainBucket, key, id))
}

func (w *workload) churnBucket(ctx context.Context, node int) error {
	name := w.newName()
	if err := w.s3[node].MakeBucket(ctx, name, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	return w.s3[node].RemoveBucket(ctx, name)
}

// churnAccessKey always uses the first node, because the other Node values change when they are restarted.
func (w *workload) churnAccessKey(ctx context.Context, _ int) error {
	key, err := w.cluster.Nodes[0].CreateKey(ctx, w.newName())
	if err == nil {
		_, err = w.cluster.Nodes[0].RunCommand(ctx, "key", "delete", key.ID)
	}
	return err
}
