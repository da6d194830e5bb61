package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	k2vclient "granary/core/api/k2v/client"
	"granary/core/node"
	"granary/core/s3/auth"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/world"
)

// rowLoader writes one row of some kind for each key, and deletes it again if dead is set.
type rowLoader func(ctx context.Context, n *node.Node, b *bucket.Bucket, keys []string, dead bool) error

func loadObjects(ctx context.Context, n *node.Node, b *bucket.Bucket, keys []string, dead bool) (err error) {
	for _, k := range keys {
		if dead {
			err = n.Objects().Remove(ctx, b, []object.RemoveRequest{{Key: object.Key(k)}})[0].Err
		} else {
			_, err = n.Objects().Put(ctx, b, object.Key(k), nil, 1, plainBody{strings.NewReader("x")},
				object.WriteOptions{})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// loadVersions uses delete markers, which are the cheapest versions.
func loadVersions(ctx context.Context, n *node.Node, b *bucket.Bucket, keys []string, dead bool) (err error) {
	removals := make([]object.RemoveRequest, len(keys))
	for i, k := range keys {
		removals[i].Key = object.Key(k)
	}
	for i, r := range n.Objects().Remove(ctx, b, removals) {
		removals[i].Version, err = r.Version, errors.Join(err, r.Err)
	}
	if dead {
		for _, r := range n.Objects().Remove(ctx, b, removals) {
			err = errors.Join(err, r.Err)
		}
	}
	return err
}

func loadUploads(ctx context.Context, n *node.Node, b *bucket.Bucket, keys []string, dead bool) error {
	for _, k := range keys {
		id, err := n.Objects().Uploads().CreateUpload(ctx, b.ID, object.Key(k), nil, "", "", nil,
			object.UploadOptions{})
		if err == nil && dead {
			err = n.Objects().Uploads().AbortUpload(ctx, b.ID, object.Key(k), id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func loadItems(ctx context.Context, n *node.Node, b *bucket.Bucket, keys []string, dead bool) error {
	writes := make([]k2v.Write, len(keys))
	for i, k := range keys {
		writes[i] = k2v.Write{Key: k2v.Key{Bucket: b.ID, PK: "pk", SK: k}, Value: k2v.Value{Deleted: dead}}
	}
	return n.K2VStore().InsertBatch(ctx, writes)
}

func loadPartitions(ctx context.Context, n *node.Node, b *bucket.Bucket, keys []string, dead bool) error {
	writes := make([]k2v.Write, len(keys))
	for i, k := range keys {
		writes[i] = k2v.Write{Key: k2v.Key{Bucket: b.ID, PK: k, SK: "sk"}, Value: k2v.Value{Deleted: dead}}
	}
	return n.K2VStore().InsertBatch(ctx, writes)
}

// loadRows runs a loader on the bucket photos, and waits for the K2V index and other background writes.
func (c *client) loadRows(load rowLoader, dead bool, keys ...string) {
	c.t.Helper()
	b := c.w.bucketOf(c.t, "photos")
	c.ok(c.w.Do(time.Minute, func(ctx context.Context) error {
		return c.w.RunOn(ctx, c.w.Machines[c.at], func(ctx context.Context, n *node.Node) error {
			return load(ctx, n, &b, keys, dead)
		})
	}))
	c.w.mustRun(c.t, 3*time.Second)
}

func numberedKeys(prefix string, from, to int) (keys []string) {
	for i := from; i < to; i++ {
		keys = append(keys, fmt.Sprintf("%s%05d", prefix, i))
	}
	return keys
}

// readK2VPage sends one ReadBatch request or, without a partition key, one ReadIndex request.
func (c *client) readK2VPage(s k2vclient.Search) (keys []string, next string) {
	c.t.Helper()
	keys, next, err := c.tryK2VPage(s)
	c.ok(err)
	return keys, next
}

// tryK2VPage is readK2VPage for a request that may fail.
func (c *client) tryK2VPage(s k2vclient.Search) (keys []string, next string, err error) {
	k := &k2vclient.Client{
		HTTP:     c.w.K2VHTTPClient(c.at),
		Endpoint: "http://sim",
		Bucket:   "photos",
		Region:   world.Region,
		Key:      auth.KeyID(c.key.ID),
		Secret:   auth.Secret(c.key.Secret),
		Now:      c.w.Env.Wall,
	}
	err = c.w.Do(time.Minute, func(ctx context.Context) error {
		if s.PK == "" {
			page, err := k.ReadIndex(ctx, s)
			for _, p := range page.Partitions {
				keys = append(keys, p.PK)
			}
			next = page.NextStart
			return err
		}
		found, err := k.ReadBatch(ctx, []k2vclient.Search{s})
		if err != nil {
			return err
		}
		for _, item := range found[0].Items {
			keys = append(keys, item.SortKey)
		}
		next = found[0].NextStart
		return nil
	})
	return keys, next, err
}

// threeNodes returns the options of three nodes in three zones, which are connected by the given path.
func threeNodes(between netsim.Path) world.Options {
	o := world.DefaultOptions(1, netsim.UniformTopology("three", 3, 1, between, netsim.Path{}))
	o.PauseAntiEntropy = true
	return o
}

// TestRequestCostDoesNotGrowWithRows loads N and then 10 N rows of each kind, live and dead. The traffic between
// nodes that one request causes, per byte of its response, must not grow with N.
func TestRequestCostDoesNotGrowWithRows(t *testing.T) {
	const n = 24
	type requests map[string]func(*client) (responseBytes int)
	get := func(query string) func(*client) int {
		return func(c *client) int { return c.expect(200, "GET", "/photos?"+query, nil).Body.Len() }
	}
	search := func(s k2vclient.Search) func(*client) int {
		return func(c *client) int { return len(fmt.Sprint(c.readK2VPage(s))) }
	}
	objects := requests{
		"ListObjects":                   get("max-keys=5"),
		"ListObjectsV2":                 get("list-type=2&max-keys=5"),
		"ListObjectsV2 of folders":      get("delimiter=%2F&list-type=2&max-keys=5"),
		"ListObjectVersions":            get("max-keys=5&versions="),
		"ListObjectVersions of folders": get("delimiter=%2F&max-keys=5&versions="),
		"DeleteBucket": func(c *client) int {
			return c.expect(409, "DELETE", "/photos", nil).Body.Len()
		},
	}
	for _, kind := range []struct {
		name       string
		versioning bucket.Versioning
		load       rowLoader
		requests   requests
	}{
		{name: "objects", versioning: bucket.Unversioned, load: loadObjects, requests: objects},
		{name: "null versions", versioning: bucket.Suspended, load: loadObjects, requests: objects},
		{name: "delete markers", versioning: bucket.Versioned, load: loadVersions, requests: objects},
		{
			name:       "uploads",
			versioning: bucket.Unversioned,
			load:       loadUploads,
			requests:   requests{"ListMultipartUploads": get("max-uploads=5&uploads=")},
		},
		{
			name:       "items",
			versioning: bucket.Unversioned,
			load:       loadItems,
			requests: requests{
				"ReadBatch":            search(k2vclient.Search{PK: "pk", Limit: 5}),
				"ReadBatch in reverse": search(k2vclient.Search{PK: "pk", Limit: 5, Reverse: true}),
				"DeleteBucket":         objects["DeleteBucket"],
			},
		},
		{
			name:       "partition keys",
			versioning: bucket.Unversioned,
			load:       loadPartitions,
			requests: requests{
				"ReadIndex": search(k2vclient.Search{Limit: 5})},
		},
	} {
		for state, dead := range map[string]bool{"live": false, "dead": true} {
			t.Run(state+" "+kind.name, func(t *testing.T) {
				o, sent := threeNodes(netsim.Path{Delay: 10 * time.Microsecond}), 0
				o.Scan.RunRows = 10 * n // so that N exceeds the few dead rows that are always sent in full
				o.Net.Observe = func(e net.Event) { sent += len(e.Data) }
				w, c := withBucket(t, o)
				if kind.versioning != bucket.Unversioned {
					c.ok(w.SetVersioning("photos", kind.versioning))
				}
				measure := func(name string) float64 {
					sent = 0
					size := kind.requests[name](c)
					w.mustRun(t, time.Millisecond) // for the replica that was not part of the quorum
					return float64(sent) / float64(size)
				}

				c.loadRows(kind.load, false, "z")
				c.loadRows(kind.load, dead, numberedKeys("old/", 0, n)...)
				names, before := slices.Sorted(maps.Keys(kind.requests)), map[string]float64{}
				for _, name := range names {
					before[name] = measure(name)
				}
				c.loadRows(kind.load, dead, numberedKeys("old/", n, 10*n)...)
				for _, name := range names {
					if after := measure(name); after > 1.5*before[name] {
						t.Errorf("%s: %.1f peer bytes per response byte with %d rows, but %.1f with %d",
							name, before[name], n, after, 10*n)
					}
				}
			})
		}
	}
}

// plainBody is a body without checksums or encryption.
type plainBody struct{ io.Reader }

func (plainBody) Sums() (object.BodyDigests, error) { return object.BodyDigests{ETag: "etag"}, nil }

func (plainBody) SSEC() *ssec.Key { return nil }
