package importer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	k2v "granary/core/api/k2v/client"
	"granary/core/s3/auth"
)

const (
	localBucket = "files" // is created over S3, so that it has only a name local to its key
	website     = "blog.example.org"
	websitePage = "<p>hello"
	itemCount   = 1500
)

// moveGarage adds to Garage what only its admin and K2V APIs reveal, imports all buckets twice, and checks the result.
func (ir *importRun) moveGarage(ctx context.Context) error {
	if err := ir.fillGarage(ctx); err != nil {
		return err
	}
	for range 2 {
		if err := ir.importCommand(ctx, "--apply-rules").Run(); err != nil {
			return err
		}
	}

	var info struct {
		Owner      string
		QuotaBytes int64 `json:"quota_bytes"`
		Usage      struct{ Objects int }
	}
	out, err := ir.destinationCluster.Nodes[0].RunCommand(ctx, "bucket", "info", localBucket, "--json")
	err = errors.Join(err, json.Unmarshal([]byte(out), &info))
	if err != nil || info.Owner != ir.garage.Key.ID || info.QuotaBytes != 10_000_000 || info.Usage.Objects != 1 {
		return errors.Join(err, fmt.Errorf("the bucket %s has another owner, quota or size: %+v", localBucket, info))
	}
	return errors.Join(ir.checkItems(ctx), ir.checkWebsite(ctx))
}

func (ir *importRun) fillGarage(ctx context.Context) error {
	if err := ir.source.MakeBucket(ctx, localBucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	node := ir.garage.Nodes[0]
	list, err := node.RunCommand(ctx, "bucket", "list")
	if err != nil {
		return err
	}
	var localID string
	for line := range strings.Lines(list) {
		if strings.Contains(line, localBucket) {
			localID = strings.Fields(line)[0]
		}
	}

	for _, args := range [][]string{
		{"bucket", "set-quotas", localID, "--max-size", "10000000"},
		{"bucket", "create", website},
		{"bucket", "alias", website, "blog"},
		{"bucket", "allow", website, "--read", "--write", "--owner", "--key", ir.garage.Key.ID},
		{"bucket", "website", "--allow", website},
	} {
		if _, err := node.RunCommand(ctx, args...); err != nil {
			return err
		}
	}
	for _, name := range []string{localBucket, website} {
		if _, err := ir.source.Client.PutObject(ctx, name, "index.html", strings.NewReader(websitePage),
			int64(len(websitePage)), minio.PutObjectOptions{DisableContentSha256: true}); err != nil {
			return err
		}
	}

	// Each item gets two concurrent values, and each partition key has several pages of them.
	var writes []k2v.BatchWrite
	for n := range 2 * itemCount {
		writes = append(writes, k2v.BatchWrite{
			PK:    fmt.Sprint("é box/", n/2%3),
			SK:    fmt.Sprint("a +", n/2),
			Value: fmt.Append(nil, n),
		})
	}
	return ir.k2vClient(node).InsertBatch(ctx, writes)
}

// k2vClient returns a client for the items of localBucket in either store, with Garage's access key.
func (ir *importRun) k2vClient(n *cluster.Node) *k2v.Client {
	return &k2v.Client{
		HTTP:     http.DefaultClient,
		Endpoint: "http://" + n.K2V,
		Bucket:   localBucket,
		Region:   cluster.Region,
		Key:      auth.KeyID(ir.garage.Key.ID),
		Secret:   auth.Secret(ir.garage.Key.Secret),
		Now:      time.Now,
	}
}

// checkItems compares the exports of both stores, as soon as the destination's index lists its partition keys.
func (ir *importRun) checkItems(ctx context.Context) error {
	var want bytes.Buffer
	if n, err := ir.k2vClient(ir.garage.Nodes[0]).Export(ctx, &want); err != nil || n != itemCount {
		return errors.Join(err, fmt.Errorf("the source has %d items", n))
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return cluster.Poll(ctx, time.Second, func() error {
		var got bytes.Buffer
		n, err := ir.k2vClient(ir.destinationCluster.Nodes[0]).Export(ctx, &got)
		if err != nil || got.String() != want.String() {
			return errors.Join(err, fmt.Errorf("the destination's %d items differ from the source's", n))
		}
		return nil
	})
}

func (ir *importRun) checkWebsite(ctx context.Context) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+ir.web, nil)
	if err != nil {
		return err
	}
	r.Host = website
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if page, err := io.ReadAll(resp.Body); err != nil || string(page) != websitePage {
		return errors.Join(err, fmt.Errorf("the website answers %s: %.100q", resp.Status, page))
	}
	return nil
}
