package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/statusapi"
	"granary/core/s3/transfer"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/mailcmd"
)

// idleConnections is the number of concurrent transfers, so that none of them has to reconnect.
const idleConnections = transfer.Workers + transfer.WindowTransfersMax

// adminCluster implements backup.Cluster through a node's admin API.
type adminCluster struct {
	app       *app.App
	server    *app.Client
	transfers *app.Client // has no timeout
}

func newAdminCluster(a *app.App, server *app.Client) adminCluster {
	transport := cmp.Or(server.HTTP.Transport, http.DefaultTransport)
	if shared, ok := transport.(*http.Transport); ok {
		own := shared.Clone()
		own.MaxIdleConnsPerHost, own.DisableCompression = idleConnections, true
		transport = own
	}
	transfers := *server
	transfers.HTTP = &http.Client{Transport: transport}
	return adminCluster{a, server, &transfers}
}

// ReadConfig implements backup.Cluster.
func (c adminCluster) ReadConfig(ctx context.Context) (*backupapi.Backup, error) {
	b := new(backupapi.Backup)
	return b, admin.CreateBackup.Call(ctx, c.server, nil, b)
}

// ListBuckets implements backup.Cluster.
func (c adminCluster) ListBuckets(ctx context.Context) (buckets []bucketapi.Bucket, err error) {
	err = admin.ListBuckets.AfterCatchUp().Call(ctx, c.server, nil, &buckets)
	return buckets, err
}

// OpenBucket implements backup.Cluster.
func (c adminCluster) OpenBucket(name, id string) backup.Bucket {
	return contents.Bucket{Client: c.transfers, Name: name, ID: id}
}

// OpenMail implements backup.Cluster.
func (c adminCluster) OpenMail() (backup.MailStore, error) {
	return mailcmd.OpenStore(c.app, c.transfers)
}

// CheckReady implements backup.Cluster.
func (c adminCluster) CheckReady(ctx context.Context) error {
	var s statusapi.Status
	if err := admin.GetStatus.Call(ctx, c.server, statusapi.StatusQuery{Brief: true}, &s); err != nil {
		return err
	}
	if s.Ready {
		return nil
	}
	return fmt.Errorf("the node is not ready: %s", s.NotReadyReason)
}

// recreateBucket creates a saved bucket again. The result always has its ID, which a node of version 0.7 omits.
func (c adminCluster) recreateBucket(ctx context.Context, entry backupapi.BackupEntry) (result backupapi.RestoreResult,
	err error) {
	err = admin.RecreateBucket.Call(ctx, c.server, entry, &result)
	if err == nil && result.BucketID == "" {
		var created bucketapi.Bucket
		err = admin.GetBucket.For(entry.Bucket).Call(ctx, c.server, nil, &created)
		result.BucketID = created.ID
	}
	return result, err
}
