package load

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/tags"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/bench/report"
	"granary/core/api/k2v/client"
	"granary/core/s3/auth"
	"granary/netsim/loopback"
)

const bucket = "load"

// requestCount is the number of operations of a task with small requests.
const requestCount = 1000

// createBucket returns a client of a store's first node, with which it has created the bucket.
func (t *trial) createBucket(c *cluster.Cluster) *minio.Core {
	s3 := must(c.S3Client(0))
	check(s3.MakeBucket(t.ctx, bucket, minio.MakeBucketOptions{}))
	return s3
}

func (t *trial) put(s3 *minio.Core, key string, body []byte) error {
	return errorOf(s3.PutObject(t.ctx, bucket, key, bytes.NewReader(body), int64(len(body)), "", "",
		minio.PutObjectOptions{}))
}

// fetch sends a request, and checks the status of the response and, unless it is -1, the size of its body.
func fetch(r *http.Request, status, size int) error {
	response, err := http.DefaultClient.Do(r.Clone(r.Context()))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	n, err := io.Copy(io.Discard, response.Body)
	return cmp.Or(expect(response.StatusCode, status, err), expect(size < 0 || int(n) == size, true, nil))
}

func measureS3(t *trial) {
	c := t.startForRequests(cluster.Options{})
	s3, sources := t.createBucket(c), must(content.GoSources(t.ctx, sourcesSize))
	get := func(key string, offset, size int) error {
		var opts minio.GetObjectOptions
		if offset >= 0 {
			check(opts.SetRange(int64(offset), int64(offset+size-1)))
		}
		body, _, _, err := s3.GetObject(t.ctx, bucket, key, opts)
		if err != nil {
			return err
		}
		defer body.Close()
		n, err := io.Copy(io.Discard, body)
		return expect(int(n), size, err)
	}
	for _, kind := range []struct {
		name        string
		size, count int
	}{
		{"4 KiB", 4 << 10, requestCount},
		{"1 MiB", 1 << 20, 64},
		{"1 MiB of text", 1 << 20, 64},
		{"64 MiB", 64 << 20, 3},
	} {
		t.measure("PUT "+kind.name, kind.count, func(i int) error {
			body := t.randomBytes(kind.name, i, kind.size)
			if kind.name == "1 MiB of text" {
				body = content.Excerpt(sources, t.seed+uint64(i), kind.size)
			}
			return t.put(s3, fmt.Sprint(kind.name, "/", i), body)
		})
		t.measure("GET "+kind.name, kind.count, func(i int) error {
			return get(fmt.Sprint(kind.name, "/", i), -1, kind.size)
		})
	}
	t.measure("consecutive ranges of 64 KiB", 256, func(i int) error { return get("64 MiB/0", i<<16, 64<<10) })
	t.measure("scattered ranges of 4 KiB", 256, func(i int) error {
		return get("64 MiB/1", rand.New(t.random("range", i)).IntN(16<<10)<<12, 4<<10)
	})

	small := func(i int) string { return fmt.Sprint("4 KiB/", i) }
	t.measure("HEAD", requestCount, func(i int) error {
		return errorOf(s3.StatObject(t.ctx, bucket, small(i), minio.StatObjectOptions{}))
	})
	link := must(s3.PresignedGetObject(t.ctx, bucket, small(0), time.Hour, nil))
	presigned := must(http.NewRequestWithContext(t.ctx, "GET", link.String(), nil))
	if t.System != report.MinIOWithTLS { // only the cluster's own client adds the TLS
		t.measure("presigned GET", requestCount, func(int) error { return fetch(presigned, http.StatusOK, 4<<10) })
	}
	t.measure("list 1,000 keys", 32, func(int) error {
		page, err := s3.ListObjectsV2(bucket, "4 KiB/", "", "", "", 1000)
		return expect(len(page.Contents), 1000, err)
	})
	t.measure("CopyObject", requestCount/4, func(i int) error {
		return errorOf(s3.CopyObject(t.ctx, bucket, small(i), bucket, fmt.Sprint("copy/", i), nil,
			minio.CopySrcOptions{}, minio.PutObjectOptions{}))
	})
	if t.System != report.Garage {
		set := must(tags.NewTags(map[string]string{"a": "b"}, true))
		t.measure("PutObjectTagging", requestCount/4, func(i int) error {
			return s3.PutObjectTagging(t.ctx, bucket, small(i), set, minio.PutObjectTaggingOptions{})
		})
	}
	t.measure("DELETE", requestCount, func(i int) error {
		return s3.RemoveObject(t.ctx, bucket, small(i), minio.RemoveObjectOptions{})
	})
	t.clients = 1
	t.measure("create and delete a bucket", 10, func(i int) error {
		name := fmt.Sprint("new", i)
		return cmp.Or(s3.MakeBucket(t.ctx, name, minio.MakeBucketOptions{}), s3.RemoveBucket(t.ctx, name))
	})
	t.recordMemory(c)
}

func measureK2V(t *trial) {
	c := t.startForRequests(cluster.Options{GarageK2V: true})
	t.createBucket(c)
	k := &client.Client{
		HTTP:     &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: t.clients}},
		Endpoint: "http://" + c.Nodes[0].K2V,
		Bucket:   bucket,
		Region:   cluster.Region,
		Key:      auth.KeyID(c.Key.ID),
		Secret:   auth.Secret(c.Key.Secret),
		Now:      time.Now,
	}
	for _, kind := range []struct {
		pk          string
		size, count int
	}{{"100B", 100, requestCount}, {"500KB", 500_000, 32}} {
		t.measure("insert "+kind.pk, kind.count, func(i int) error {
			return errorOf(k.Insert(t.ctx, kind.pk, fmt.Sprint(i), "", t.randomBytes(kind.pk, i, kind.size)))
		})
		t.measure("read "+kind.pk, requestCount/2, func(i int) error {
			target := fmt.Sprintf("/%s/%s?sort_key=%d", bucket, kind.pk, i%kind.count)
			response, err := k.DoRaw(t.ctx, "GET", target, http.Header{"Accept": {"application/octet-stream"}}, nil)
			return expect(len(response.Body), kind.size, err)
		})
	}
	t.measure("insert 500 partitions", 4, func(i int) error {
		list := make([]client.BatchWrite, 500)
		for n := range list {
			list[n] = client.BatchWrite{PK: fmt.Sprint("p", i, "-", n), SK: "a", Value: t.randomBytes("batch", n, 100)}
		}
		return k.InsertBatch(t.ctx, list)
	})
	check(harness.Sleep(t.ctx, 10*time.Second)) // the index lags
	t.measure("range of 1,000", 100, func(int) error {
		found, err := k.ReadBatch(t.ctx, []client.Search{{PK: "100B", Limit: 1000}})
		return expect(len(found) == 1 && len(found[0].Items) == 1000, true, err)
	})
	t.measure("index of 1,000", 32, func(int) error {
		page, err := k.ReadIndex(t.ctx, client.Search{Limit: 1000})
		return expect(len(page.Partitions), 1000, err)
	})
	t.clients = 1
	changes := must(k.PollRange(t.ctx, client.Search{PK: "100B"}, "", time.Second))
	t.measure("insert and poll a range", 32, func(i int) (err error) {
		if _, err = k.Insert(t.ctx, "100B", fmt.Sprint("new", i), "", []byte("x")); err == nil {
			changes, err = k.PollRange(t.ctx, client.Search{PK: "100B"}, changes.Marker, 10*time.Second)
		}
		return err
	})
	t.recordMemory(c)
}

func measureWebsite(t *trial) {
	address := must(loopback.Reserve(1))[0]
	c := t.startForRequests(cluster.Options{GarageWeb: address, Env: []string{"GRANARY_WEB_LISTEN=" + address}})
	s3 := must(c.S3Client(0))
	check(os.Mkdir(t.dir+"/site", 0o700))
	check(os.WriteFile(t.dir+"/site/index.html", []byte("Hello"), 0o600))
	setup := []string{"website publish site load"}
	if !t.isGranary() {
		setup = []string{"bucket create load", "bucket allow load --read --write --key bench",
			"bucket website --allow load"}
	}
	for _, line := range setup {
		check(t.cli(c, line)(0))
	}
	for _, size := range []int{28_000, 300_000} {
		key, name := fmt.Sprint(size, ".jpg"), fmt.Sprint(size/1000, " KB")
		check(t.put(s3, key, t.randomBytes("page", size, size)))
		r := must(http.NewRequestWithContext(t.ctx, "GET", "http://"+address+"/"+key, nil))
		r.Host = bucket + ".web.localhost"
		t.measure("GET "+name, requestCount, func(int) error { return fetch(r, http.StatusOK, size) })
		r.Header.Set("If-None-Match", `"`+must(s3.StatObject(t.ctx, bucket, key, minio.StatObjectOptions{})).ETag+`"`)
		t.measure("304 for "+name, 3*requestCount, func(int) error { return fetch(r, http.StatusNotModified, 0) })
	}
}
