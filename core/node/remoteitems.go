package node

import (
	"cmp"
	"context"

	"granary/core/api/k2v/client"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	"granary/core/service/replication"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
)

// remoteItems implements replication.RemoteItems with the K2V client, which is in a higher layer than
// replication.
type remoteItems struct {
	client client.Client
}

func remoteItemsDialer(env rt.Env) func(bucket.ReplicationTarget, outbound.Client) replication.RemoteItems {
	return func(to bucket.ReplicationTarget, http outbound.Client) replication.RemoteItems {
		http = outbound.WithStallTimeout(env, http, outbound.StallTimeout)
		return &remoteItems{client.Client{
			HTTP:       http,
			Endpoint:   to.K2VEndpoint,
			Bucket:     to.Bucket,
			Region:     cmp.Or(to.Region, "us-east-1"),
			Key:        auth.KeyID(to.Key),
			Secret:     auth.Secret(to.Secret),
			Now:        env.Wall,
			Replicates: true,
		}}
	}
}

// Replace implements replication.RemoteItems.
func (r *remoteItems) Replace(ctx context.Context, pk string, items []k2v.Item) error {
	entries := make([]client.Entry, len(items))
	for i, item := range items {
		entries[i] = client.Entry{PK: pk, SK: item.SortKey, IsOriginal: item.OriginalTime != 0}
		for _, dot := range item.Context {
			entries[i].Time = max(entries[i].Time, dot.Time)
		}
		for _, v := range item.Values {
			entries[i].Values = append(entries[i].Values, v.Bytes) // nil for a tombstone
		}
	}
	return r.client.Replace(ctx, entries)
}

// ListSortKeys implements replication.RemoteItems.
func (r *remoteItems) ListSortKeys(ctx context.Context, pk, start string) (keys []string, next string, err error) {
	items, next, err := r.client.ReadPage(ctx, pk, start)
	for _, item := range items {
		keys = append(keys, item.SortKey)
	}
	return keys, next, err
}
