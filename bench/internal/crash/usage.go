package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"granary/bench/cluster"
	"granary/core/api/admin/bucketapi"
)

// usageTimeout is the time allowed for the replicas to converge after the last kill. Nodes cache a bucket's
// usage for ten seconds.
const usageTimeout = 2 * time.Minute

// checkBucketUsage verifies that the object count and size reported by every node match a listing of the bucket.
func (l *Load) checkBucketUsage(ctx context.Context) error {
	var objects, bytes int64
	for token, more := "", true; more; {
		page, err := l.clients[0].ListObjectsV2(loadBucket, "", "", token, "", 1000)
		if err != nil {
			return wrapError("LIST", loadBucket, err)
		}
		for _, o := range page.Contents {
			objects, bytes = objects+1, bytes+o.Size
		}
		token, more = page.NextContinuationToken, page.IsTruncated
	}
	bounded, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	for _, n := range l.cluster.Nodes {
		err := cluster.Poll(bounded, time.Second, func() error {
			u, err := bucketUsageAt(ctx, n) // uses ctx, so that a timeout is reported with the last real result
			if err == nil && (u.Objects != objects || u.Bytes != bytes) {
				err = fmt.Errorf("%+v, a listing shows %d objects of %d bytes", u, objects, bytes)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("usage at %s: %w", n.Name, err)
		}
	}
	return nil
}

func bucketUsageAt(ctx context.Context, n *cluster.Node) (u bucketapi.Usage, err error) {
	out, err := n.RunCommand(ctx, "bucket", "info", loadBucket, "--json")
	if err != nil {
		return u, err
	}
	var b bucketapi.Bucket
	if err := json.Unmarshal([]byte(out), &b); err != nil {
		return u, err
	}
	if b.Usage == nil {
		return u, fmt.Errorf("the usage is not known: %s", b.UsageError)
	}
	return *b.Usage, nil
}
