//go:build linux

package scale

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"html"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"granary/bench/internal/lights3"
)

const (
	dataBucket     = "data"
	objectBytesMax = 1 << 20
	// A deletion sends deleteClients concurrent requests of deleteBatchKeys keys each.
	deleteClients, deleteBatchKeys = 4, 1000
)

// objectID determines the key and the content of an object. The key is the ID in hexadecimal, so keys and IDs
// have the same order.
type objectID uint64

// nthObject returns the ID of the object that is written in position n. IDs look random, and are distinct
// because the function, SplitMix64, is a bijection.
func nthObject(n int) objectID {
	x := objectID(n+1) * 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// sortedObjects returns the first count objects in the order of a listing.
func sortedObjects(count int) []objectID {
	ids := make([]objectID, count)
	for n := range ids {
		ids[n] = nthObject(n)
	}
	slices.Sort(ids)
	return ids
}

func (id objectID) pathIn(bucket string) string { return fmt.Sprintf("/%s/%016x", bucket, id) }

var randomBytes = sync.OnceValue(func() []byte {
	b := make([]byte, 16*objectBytesMax)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
})

// appendContent appends the object's content, which can be neither compressed nor deduplicated.
func (id objectID) appendContent(b []byte, size int) []byte {
	pool := randomBytes()
	offset := id % objectID(len(pool)-size)
	return append(binary.BigEndian.AppendUint64(b, uint64(id)), pool[offset:][:size-8]...)
}

// connection is an S3 client with a buffer for the content of objects.
type connection struct {
	lights3.Conn
	content []byte
}

func (t *trial) connectTo(node int) *connection {
	return &connection{Conn: lights3.Conn{Cluster: t.cluster, Node: node}}
}

func (c *connection) putObject(bucket string, id objectID, size int, header string) error {
	c.content = id.appendContent(c.content[:0], size)
	_, err := c.Send(lights3.Request{Method: "PUT", Path: id.pathIn(bucket), Header: header, Body: c.content})
	return err
}

// checkObject reads an object and compares its content.
func (c *connection) checkObject(id objectID, size int) error {
	body, err := c.Send(lights3.Request{Method: "GET", Path: id.pathIn(dataBucket)})
	if c.content = id.appendContent(c.content[:0], size); err == nil && !bytes.Equal(body, c.content) {
		err = fmt.Errorf("GET %s: wrong content of %d bytes", id.pathIn(dataBucket), len(body))
	}
	return err
}

// deleteBatch sends one DeleteObjects request. It returns lights3.ErrServer if any key was not deleted.
func (c *connection) deleteBatch(ids []objectID) error {
	b := append(c.content[:0], "<Delete><Quiet>true</Quiet>"...)
	for _, id := range ids {
		b = fmt.Appendf(b, "<Object><Key>%016x</Key></Object>", id)
	}
	c.content = append(b, "</Delete>"...)
	sum := md5.Sum(c.content)
	body, err := c.Send(lights3.Request{
		Method: "POST",
		Path:   "/" + dataBucket,
		Query:  "delete=",
		Body:   c.content,
		Header: "Content-MD5: " + base64.StdEncoding.EncodeToString(sum[:]) + "\r\n",
	})
	if _, failure, found := bytes.Cut(body, []byte("<Error>")); found {
		return fmt.Errorf("DeleteObjects: %w: %.300s", lights3.ErrServer, failure)
	}
	return err
}

// cutElement returns the text after the first occurrence of an XML start tag, and the rest of the document.
func cutElement(document []byte, tag string) (text, rest []byte, found bool) {
	_, rest, _ = bytes.Cut(document, []byte(tag))
	return bytes.Cut(rest, []byte("<"))
}

// listObjects lists the whole bucket.
func (t *trial) listObjects(ctx context.Context) (ids []objectID, err error) {
	c := t.connectTo(0)
	defer c.Close()
	for query := ""; ctx.Err() == nil; {
		page, err := c.Send(lights3.Request{Method: "GET", Path: "/" + dataBucket, Query: query + "list-type=2"})
		if err != nil {
			return nil, err
		}
		for key, rest, found := cutElement(page, "<Key>"); found; key, rest, found = cutElement(rest, "<Key>") {
			id, err := strconv.ParseUint(string(key), 16, 64)
			if err != nil {
				return nil, fmt.Errorf("unknown key in a listing: %w", err)
			}
			ids = append(ids, objectID(id))
		}
		token, _, truncated := cutElement(page, "<NextContinuationToken>")
		if !truncated {
			return ids, nil
		}
		query = "continuation-token=" + url.QueryEscape(html.UnescapeString(string(token))) + "&"
	}
	return nil, ctx.Err()
}

// sendRequests calls send for 0 to count-1, on concurrent connections to the first node. It stops at the first
// error, and prints its progress twice a minute.
func (t *trial) sendRequests(ctx context.Context, clients, count int, send func(*connection, int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var workers sync.WaitGroup
	for range clients {
		workers.Go(func() {
			c := t.connectTo(0)
			defer c.Close()
			for i := int(next.Add(1)) - 1; i < count && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := send(c, i); err != nil {
					cancel(err)
				}
			}
		})
	}
	return sampleDuring(30*time.Second,
		func() error { t.Logf("%d of %d requests", min(int(next.Load()), count), count); return nil },
		func() error { workers.Wait(); return context.Cause(ctx) })
}

// sampleDuring runs work, and calls sample at every interval until work returns or sample fails.
func sampleDuring(interval time.Duration, sample, work func() error) error {
	done := make(chan error, 1)
	go func() { done <- work() }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(interval):
			if err := sample(); err != nil {
				return errors.Join(err, <-done)
			}
		}
	}
}

// fillBucket writes objects until the bucket has total of them. As an SDK would, it makes three attempts at a
// PUT that fails with a server error, so that one stall does not end a long run. Failures are counted.
func (t *trial) fillBucket(ctx context.Context, clients, total, size int) error {
	err := t.sendRequests(ctx, clients, total-t.objects, func(c *connection, i int) (err error) {
		for range 3 {
			if err = c.putObject(dataBucket, nthObject(t.objects+i), size, ""); !errors.Is(err, lights3.ErrServer) {
				break
			}
			t.Logf("%v", err)
			t.failedPuts.Add(1)
		}
		return err
	})
	if err == nil {
		t.objects = total
	}
	return err
}

// deleteObjects deletes the objects in the order of a listing, as a client that empties a bucket does, and
// returns the number of batches that failed. It starts no batch after limit, unless that is zero.
func (t *trial) deleteObjects(ctx context.Context, limit time.Duration) (failed int64, err error) {
	batches := slices.Collect(slices.Chunk(sortedObjects(t.objects), deleteBatchKeys))
	var failures atomic.Int64
	began := time.Now()
	err = t.sendRequests(ctx, deleteClients, len(batches), func(c *connection, i int) error {
		if limit > 0 && time.Since(began) > limit {
			return nil
		}
		err := c.deleteBatch(batches[i])
		if errors.Is(err, lights3.ErrServer) {
			t.Logf("%v", err)
			failures.Add(1)
			return nil
		}
		return err
	})
	return failures.Load(), err
}
