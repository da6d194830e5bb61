package backupapi

import (
	"context"

	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/service/alert"
	"granary/core/store/bucket"
)

// Handler serves the operations on configuration backups. Its fields must not change once it is in use. It is
// safe for concurrent use.
type Handler struct {
	Buckets      Buckets
	Layouts      LayoutSource
	Destinations AlertDestinations
}

// Buckets holds the methods of *bucket.Store that this package uses.
type Buckets interface {
	// BackupConfig returns all access keys and buckets, for a backup.
	BackupConfig(context.Context) ([]bucket.BackupEntry, error)
	// RestoreEntry restores an access key or bucket from a backup, and returns the bucket's former replication
	// target.
	RestoreEntry(context.Context, bucket.BackupEntry) (*bucket.ReplicationTarget, error)
}

// LayoutSource describes the live layout. *layoutapi.Handler implements it.
type LayoutSource interface {
	GetLayout(r route.Request, _ route.NoBody) (layoutapi.Layout, error)
}

// AlertDestinations stores the alert destinations. *monitorapi.Handler implements it.
type AlertDestinations interface {
	AllDestinations() ([]alert.Destination, error)
	PutAlertDestination(r route.Request, name, url string) (d alert.Destination, err error)
}
