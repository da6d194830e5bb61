package crash

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/content"
	"granary/sim/check"
)

// The parameters of the load.
const (
	workers      = 6
	keyCount     = 120
	listPageSize = 25 // page size of listings
	partSize     = 5 << 20
)

// keyName returns the name of key i, in one of ten folders.
func keyName(i int) string { return fmt.Sprintf("folder %d/key %03d", i%10, i) }

// worker is one client of the load. It performs one operation at a time, through a random node.
type worker struct {
	*Load
	id   int
	rand *rand.Rand
}

// runRandomOp performs one random S3 operation through a random node. If that node stayed up, it records the
// latency or the failure.
func (w *worker) runRandomOp(ctx context.Context) {
	node := w.chooseNode()
	began, before := time.Now(), w.outages.completedCount()
	key := keyName(w.rand.IntN(keyCount))
	var err error
	var what string
	writes := true
	switch p := w.rand.IntN(100); {
	case p < 40:
		size := w.randomObjectSize()
		what, err = fmt.Sprintf("PUT of %d bytes", size), w.put(ctx, node, key, size)
	case p < 41:
		what, err = "multipart upload", w.putMultipart(ctx, node, key)
	case p < 50:
		what, err = "DELETE", w.remove(ctx, node, key)
	case p < 95:
		what = "GET"
		writes = false
		err = w.get(ctx, node, key)
	default:
		what = "listing"
		writes = false
		err = w.list(ctx, node)
	}
	spared := w.outages.stayedUp(node, before)
	switch {
	case err == nil && spared:
		w.progress.Load().recordSuccess(writes, time.Since(began), what)
	case err != nil && ctx.Err() == nil && spared:
		w.recordFailure(fmt.Errorf("through %s: %w", w.cluster.Nodes[node].Name, err))
	}
	time.Sleep(w.pace) // also after a refused connection, which takes no time
}

// chooseNode picks a random node. It usually avoids a killed node, and always avoids a frozen one.
func (w *worker) chooseNode() int {
	node := w.rand.IntN(len(w.clients))
	if node == w.outages.downNode() && (w.avoidDown.Load() || w.rand.IntN(10) > 0) {
		node = (node + 1 + w.rand.IntN(len(w.clients)-1)) % len(w.clients)
	}
	return node
}

// randomObjectSize returns a random object size that is stored inline, in one block or in several blocks.
func (w *worker) randomObjectSize() int64 {
	switch p := w.rand.IntN(100); {
	case w.largeObjects && p < 30:
		return 128<<10 + w.rand.Int64N(900<<10)
	case w.largeObjects && p < 60:
		return 1<<20 + w.rand.Int64N(2<<20)
	case p < 70:
		return content.HeaderSize + w.rand.Int64N(3000)
	case p < 98:
		return 4096 + w.rand.Int64N(200_000)
	}
	return 1<<20 + w.rand.Int64N(3<<20)
}

// classifyOutcome maps the error of a write to its outcome in the history: OK, Failed if the write certainly
// had no effect, or Unknown.
func classifyOutcome(err error) check.Outcome {
	e := minio.ToErrorResponse(err)
	switch {
	case err == nil:
		return check.OK
	case e.StatusCode >= 400 && e.StatusCode < 500, e.Code == "ServiceUnavailable", e.Code == "SlowDown":
		return check.Failed // the server guarantees that the write had no effect
	}
	return check.Unknown
}

func (w *worker) put(ctx context.Context, node int, key string, size int64) error {
	return w.putContent(ctx, node, key, content.Content{ID: w.recorder.NewContentID(), Size: size})
}

func (w *worker) putContent(ctx context.Context, node int, key string, c content.Content) error {
	body := c.Bytes()
	sum := md5.Sum(body)
	i := w.recorder.BeginOp(check.Op{
		Client: w.id,
		Kind:   check.Put,
		Key:    key,
		Value:  check.ValueID(c.ID),
		Size:   c.Size,
		ETag:   hex.EncodeToString(sum[:]),
		Note:   w.cluster.Nodes[node].Name,
	})
	info, err := w.clients[node].PutObject(ctx, loadBucket, key, c.Reader(), c.Size, "", "", minio.PutObjectOptions{})
	if err == nil && info.ETag != hex.EncodeToString(sum[:]) {
		err = fmt.Errorf("PUT %s: ETag %q, want %x", key, info.ETag, sum)
	}
	w.recorder.EndOp(i, classifyOutcome(err), nil)
	return wrapError("PUT", key, err)
}

// putMultipart stores an object of two parts.
func (w *worker) putMultipart(ctx context.Context, node int, key string) error {
	client := w.clients[node]
	c := content.Content{ID: w.recorder.NewContentID(), Size: partSize + 1 + w.rand.Int64N(1<<20)}
	body := c.Bytes()
	id, err := client.NewMultipartUpload(ctx, loadBucket, key, minio.PutObjectOptions{})
	if err != nil {
		return wrapError("begin an upload of", key, err)
	}
	var parts []minio.CompletePart
	var sums []byte
	for i, part := range [][]byte{body[:partSize], body[partSize:]} {
		sum := md5.Sum(part)
		sums = append(sums, sum[:]...)
		p, err := client.PutObjectPart(ctx, loadBucket, key, id, i+1, strings.NewReader(string(part)), int64(len(part)),
			minio.PutObjectPartOptions{})
		if err != nil {
			return wrapError("upload a part of", key, err)
		}
		parts = append(parts, minio.CompletePart{PartNumber: i + 1, ETag: p.ETag})
	}
	whole := md5.Sum(sums)
	i := w.recorder.BeginOp(check.Op{
		Client: w.id,
		Kind:   check.Put,
		Key:    key,
		Value:  check.ValueID(c.ID),
		Size:   c.Size,
		ETag:   hex.EncodeToString(whole[:]) + "-2",
		Note:   "multipart, " + w.cluster.Nodes[node].Name,
	})
	_, err = client.CompleteMultipartUpload(ctx, loadBucket, key, id, parts, minio.PutObjectOptions{})
	w.recorder.EndOp(i, classifyOutcome(err), nil)
	return wrapError("complete an upload of", key, err)
}

func (w *worker) remove(ctx context.Context, node int, key string) error {
	i := w.recorder.BeginOp(check.Op{
		Client: w.id,
		Kind:   check.Delete,
		Key:    key,
		Note:   w.cluster.Nodes[node].Name,
	})
	err := w.clients[node].RemoveObject(ctx, loadBucket, key, minio.RemoveObjectOptions{})
	w.recorder.EndOp(i, classifyOutcome(err), nil)
	return wrapError("DELETE", key, err)
}

func (w *worker) get(ctx context.Context, node int, key string) error {
	i := w.recorder.BeginOp(check.Op{
		Client: w.id,
		Kind:   check.Get,
		Key:    key,
		Size:   -1,
		Note:   w.cluster.Nodes[node].Name,
	})
	body, info, _, err := w.clients[node].GetObject(ctx, loadBucket, key, minio.GetObjectOptions{})
	if httpStatus(err) == http.StatusNotFound && minio.ToErrorResponse(err).Code == "NoSuchKey" {
		w.recorder.EndOp(i, check.OK, func(op *check.Op) { op.Absent = true })
		return nil
	}
	if err != nil {
		w.recorder.EndOp(i, check.Failed, nil)
		return wrapError("GET", key, err)
	}
	defer body.Close()
	got, err := content.ReadAndVerify(body)
	switch {
	case errors.Is(err, content.ErrCorrupt):
		w.recorder.EndOp(i, check.OK, func(op *check.Op) {
			op.Value, op.Mismatch = check.ValueID(got.ID), err.Error()
		})
	case err != nil: // an interrupted read does not constrain the history
		w.recorder.EndOp(i, check.Failed, nil)
	default:
		w.recorder.EndOp(i, check.OK, func(op *check.Op) {
			op.Value = check.ValueID(got.ID)
			op.Size = info.Size
			op.ETag = info.ETag
		})
	}
	return wrapError("GET", key, err)
}

// list reads all pages of a folder, or of the whole bucket with a delimiter.
func (w *worker) list(ctx context.Context, node int) error {
	l := &check.Listing{Max: listPageSize}
	if w.rand.IntN(2) == 0 {
		l.Prefix = fmt.Sprintf("folder %d/", w.rand.IntN(10))
	} else {
		l.Delimiter = "/"
	}
	i := w.recorder.BeginOp(check.Op{Client: w.id, Kind: check.List, Key: l.Prefix, Listing: l})
	token := ""
	for {
		p := check.ListPage{Call: w.recorder.NextEvent()}
		r, err := w.clients[node].ListObjectsV2(loadBucket, l.Prefix, "", token, l.Delimiter, listPageSize)
		if err != nil {
			w.recorder.EndOp(i, check.Failed, nil)
			return wrapError("list", l.Prefix, err)
		}
		p.Return, p.Truncated = w.recorder.NextEvent(), r.IsTruncated
		for _, o := range r.Contents {
			p.Entries = append(p.Entries, check.ListEntry{
				Key:  o.Key,
				ETag: strings.Trim(o.ETag, `"`),
				Size: o.Size,
			})
		}
		for _, c := range r.CommonPrefixes {
			p.Prefixes = append(p.Prefixes, c.Prefix)
		}
		l.Pages = append(l.Pages, p)
		if !r.IsTruncated || ctx.Err() != nil {
			w.recorder.EndOp(i, check.OK, nil)
			return nil
		}
		token = r.NextContinuationToken
	}
}

func httpStatus(err error) int { return minio.ToErrorResponse(err).StatusCode }

func wrapError(what, key string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %q: %w", what, key, err)
}
