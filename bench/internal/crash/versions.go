package crash

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/content"
	"granary/sim/check"
)

const (
	versionBucket  = "versions"
	versionWorkers = 3
	versionKeys    = 12
	// recentVersions is the number of most recently created object versions from which clients pick one to
	// read, lock or delete. It is small so that operations collide.
	recentVersions = 20
	// lockSlack is how long before its date a retention may appear to end, because clients and nodes read the
	// clock at different times.
	lockSlack = time.Second
)

// versionLoad is a set of clients of a bucket with versioning and object lock.
type versionLoad struct {
	load  *Load
	began time.Time

	mu      sync.Mutex
	history check.VersionHistory
	created []versionRef // the acknowledged versions and delete markers
}

// versionRef names a version of an object.
type versionRef struct {
	key, id string
	marker  bool
}

func newVersionLoad(ctx context.Context, l *Load) (*versionLoad, error) {
	err := l.clients[0].MakeBucket(ctx, versionBucket, minio.MakeBucketOptions{ObjectLocking: true})
	return &versionLoad{load: l, began: time.Now()}, err
}

func (v *versionLoad) start(ctx context.Context) (stop func()) {
	return runWorkers(ctx, versionWorkers, func(id int) func() {
		w := v.load.newWorker(100 + id)
		return func() {
			node, before := w.chooseNode(), w.outages.completedCount()
			if err := v.runRandomOp(ctx, w, node); err != nil && ctx.Err() == nil && w.outages.stayedUp(node, before) {
				w.recordFailure(fmt.Errorf("through %s: %w", w.cluster.Nodes[node].Name, err))
			}
			time.Sleep(2 * w.pace)
		}
	})
}

// runRandomOp performs one random write, read, deletion or lock operation on the versioned bucket through a
// node.
func (v *versionLoad) runRandomOp(ctx context.Context, w *worker, node int) error {
	key := fmt.Sprint("key ", w.rand.IntN(versionKeys))
	retention := time.Duration(2+w.rand.IntN(60)) * time.Second
	v.mu.Lock()
	recent := v.created[max(0, len(v.created)-recentVersions):]
	v.mu.Unlock()
	if len(recent) == 0 {
		return v.put(ctx, node, key, w.randomObjectSize(), 0)
	}
	ref := recent[w.rand.IntN(len(recent))]
	switch p := w.rand.IntN(100); {
	case p < 20:
		return v.put(ctx, node, key, w.randomObjectSize(), 0)
	case p < 30:
		return v.put(ctx, node, key, w.randomObjectSize(), retention)
	case p < 35:
		return v.putDeleteMarker(ctx, node, key)
	case p < 60:
		return v.deleteVersion(ctx, node, ref)
	case p < 66 && !ref.marker:
		return v.putRetention(ctx, node, ref, retention)
	case p < 68 && !ref.marker:
		return v.putLegalHold(ctx, node, ref)
	case p < 85:
		return v.get(ctx, node, ref)
	case p < 99:
		return v.head(ctx, node, key)
	}
	return v.list(ctx, node)
}

// recordRequest runs a request and records it in the version history. request stores its result in the
// operation that it is given.
func (v *versionLoad) recordRequest(node int, op check.VersionOp, request func(*check.VersionOp) error) error {
	v.mu.Lock()
	i := v.history.Begin(op)
	op = v.history.Ops[i]
	v.mu.Unlock()
	err := request(&op)
	op.Note = fmt.Sprintf("%s: %v", v.load.cluster.Nodes[node].Name, err)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.history.Ops[i] = op
	v.history.End(i, classifyOutcome(err), time.Since(v.began))
	if err == nil && (op.Kind == check.Put || (op.Kind == check.Delete && !op.ByID)) {
		v.created = append(v.created, versionRef{op.Key, op.Version, op.Marker})
	}
	return wrapError(fmt.Sprintf("%v of version %q of", op.Kind, op.Version), op.Key, err)
}

// retentionEnd returns the end of a retention period that starts now, both as a date and as an offset in the
// history.
func (v *versionLoad) retentionEnd(retention time.Duration) (time.Time, time.Duration) {
	date := time.Now().Add(retention).Truncate(time.Second)
	return date, date.Sub(v.began)
}

// put creates a version, with a COMPLIANCE retention period unless retention is 0.
func (v *versionLoad) put(ctx context.Context, node int, key string, size int64,
	retention time.Duration) error {
	value := content.Content{ID: v.load.recorder.NewContentID(), Size: size}
	op := check.VersionOp{Kind: check.Put, Key: key, Value: check.ValueID(value.ID)}
	options := minio.PutObjectOptions{SendContentMd5: true, DisableMultipart: true}
	if retention > 0 {
		options.Mode = minio.Compliance
		options.RetainUntilDate, op.Until = v.retentionEnd(retention)
	}
	return v.recordRequest(node, op, func(op *check.VersionOp) error {
		info, err := v.load.clients[node].Client.PutObject(ctx, versionBucket, key, value.Reader(), size, options)
		op.Version = info.VersionID
		return err
	})
}

// putDeleteMarker deletes a key. It uses DeleteObjects, for which the client library returns the marker's id.
func (v *versionLoad) putDeleteMarker(ctx context.Context, node int, key string) error {
	op := check.VersionOp{Kind: check.Delete, Key: key, Marker: true}
	return v.recordRequest(node, op, func(op *check.VersionOp) error {
		results, err := v.load.clients[node].RemoveObjectsWithIter(ctx, versionBucket,
			slices.Values([]minio.ObjectInfo{{Key: key}}), minio.RemoveObjectsOptions{})
		if err != nil {
			return err
		}
		for result := range results {
			op.Version = result.DeleteMarkerVersionID
			return result.Err
		}
		return errors.New("DeleteObjects returned no result")
	})
}

// deleteVersion deletes a version by its id, unless it is locked.
func (v *versionLoad) deleteVersion(ctx context.Context, node int, ref versionRef) error {
	op := check.VersionOp{Kind: check.Delete, Key: ref.key, Version: ref.id, ByID: true}
	return ignoreCodes(v.recordRequest(node, op, func(*check.VersionOp) error {
		return v.load.clients[node].RemoveObject(ctx, versionBucket, ref.key,
			minio.RemoveObjectOptions{VersionID: ref.id, GovernanceBypass: true})
	}), "AccessDenied")
}

// putRetention sets a COMPLIANCE retention period on a version. A deleted version or an existing longer
// retention is not an error.
func (v *versionLoad) putRetention(ctx context.Context, node int, ref versionRef, retention time.Duration) error {
	mode := minio.Compliance
	date, until := v.retentionEnd(retention)
	op := check.VersionOp{Kind: check.Lock, Key: ref.key, Version: ref.id, Until: until}
	return ignoreCodes(v.recordRequest(node, op, func(*check.VersionOp) error {
		return v.load.clients[node].PutObjectRetention(ctx, versionBucket, ref.key,
			minio.PutObjectRetentionOptions{VersionID: ref.id, Mode: &mode, RetainUntilDate: &date})
	}), "AccessDenied", "NoSuchVersion")
}

// putLegalHold places a legal hold on a version. A deleted version is not an error.
func (v *versionLoad) putLegalHold(ctx context.Context, node int, ref versionRef) error {
	on := minio.LegalHoldEnabled
	op := check.VersionOp{Kind: check.Lock, Key: ref.key, Version: ref.id, Until: math.MaxInt64}
	return ignoreCodes(v.recordRequest(node, op, func(*check.VersionOp) error {
		return v.load.clients[node].PutObjectLegalHold(ctx, versionBucket, ref.key,
			minio.PutObjectLegalHoldOptions{VersionID: ref.id, Status: &on})
	}), "NoSuchVersion")
}

// ignoreCodes returns err, unless it is an S3 error with one of the codes.
func ignoreCodes(err error, codes ...string) error {
	if e, ok := errors.AsType[minio.ErrorResponse](err); ok && slices.Contains(codes, e.Code) {
		return nil
	}
	return err
}

// get reads a version by its id, and verifies its bytes.
func (v *versionLoad) get(ctx context.Context, node int, ref versionRef) error {
	op := check.VersionOp{Kind: check.Get, Key: ref.key, Version: ref.id}
	return v.recordRequest(node, op, func(op *check.VersionOp) error {
		body, _, _, err := v.load.clients[node].GetObject(ctx, versionBucket, ref.key,
			minio.GetObjectOptions{VersionID: ref.id})
		op.Marker = httpStatus(err) == http.StatusMethodNotAllowed
		if op.Marker || httpStatus(err) == http.StatusNotFound {
			return nil
		} else if err != nil {
			return err
		}
		defer body.Close()
		got, err := content.ReadAndVerify(body)
		if op.Value = check.ValueID(got.ID); errors.Is(err, content.ErrCorrupt) {
			op.Mismatch, err = err.Error(), nil
		}
		return err
	})
}

// head reads which version of a key is current.
func (v *versionLoad) head(ctx context.Context, node int, key string) error {
	return v.recordRequest(node, check.VersionOp{Kind: check.Head, Key: key}, func(op *check.VersionOp) error {
		info, err := v.load.clients[node].StatObject(ctx, versionBucket, key, minio.StatObjectOptions{})
		if op.Version = info.VersionID; httpStatus(err) == http.StatusNotFound {
			return nil
		}
		return err
	})
}

func (v *versionLoad) list(ctx context.Context, node int) error {
	return v.recordRequest(node, check.VersionOp{Kind: check.List}, func(op *check.VersionOp) (err error) {
		op.Listed, err = listVersions(ctx, v.load.clients[node], versionBucket)
		return err
	})
}

// listVersions returns all versions and delete markers of a bucket.
func listVersions(ctx context.Context, client *minio.Core, bucket string) (all []check.ListedVersion, err error) {
	for o := range client.ListObjectsIter(ctx, bucket,
		minio.ListObjectsOptions{WithVersions: true, Recursive: true}) {
		if o.Err != nil {
			return nil, o.Err
		}
		all = append(all, check.ListedVersion{
			Key:     o.Key,
			Version: o.VersionID,
			Latest:  o.IsLatest,
			Marker:  o.IsDeleteMarker,
			ETag:    strings.Trim(o.ETag, `"`),
		})
	}
	return all, ctx.Err()
}

// verify reads every acknowledged version and then, through every node, lists all versions and reads every
// key. It runs the checkers on the history, which includes any failures of these requests. The clients must
// have stopped.
func (v *versionLoad) verify(ctx context.Context) error {
	since, nodes := v.history.NextEvent(), len(v.load.clients)
	for i, ref := range v.created {
		_ = v.get(ctx, i%nodes, ref)
	}
	for node := range nodes {
		_ = v.list(ctx, node)
		for key := range versionKeys {
			_ = v.head(ctx, node, fmt.Sprint("key ", key))
		}
	}
	violations := append(check.VersionLifetimes(&v.history, since), check.ObjectLocksHold(&v.history, lockSlack)...)
	return describeViolations(violations, v.describeKey)
}

// describeKey returns a line for each operation on a key.
func (v *versionLoad) describeKey(key string) (lines []string) {
	for i, op := range v.history.Ops {
		if op.Key == key {
			lines = append(lines, fmt.Sprintf("#%d [%d, %d] %v %q %v: %v (%s)", i, op.Call, op.Return,
				op.Kind, op.Version, op.Value, op.Outcome, op.Note))
		}
	}
	return lines
}

func (v *versionLoad) summary() string {
	var locks, deleted, refused, unknown int
	for _, op := range v.history.Ops {
		switch {
		case op.Outcome == check.Unknown:
			unknown++
		case op.Outcome == check.OK && op.Until > 0:
			locks++
		case op.Outcome == check.OK && op.ByID:
			deleted++
		case op.ByID:
			refused++
		}
	}
	return fmt.Sprintf("%d operations: %d versions created, %d locks, %d deletions by id and %d refused; "+
		"%d of unknown outcome", len(v.history.Ops), len(v.created), locks, deleted, refused, unknown)
}
