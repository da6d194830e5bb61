package admin

import (
	"context"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/contentapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/api/admin/subject"
	"granary/core/api/admin/trashapi"
)

// connectSubjects returns the handler of each subject of the API. A subject uses only those that precede it.
func connectSubjects(d *subject.Dependencies) []any {
	access := &accessapi.Handler{Dependencies: d}
	lock := &lockapi.Handler{Dependencies: d}
	buckets := &bucketapi.Handler{Dependencies: d, Access: access}
	layout := &layoutapi.Handler{Dependencies: d, Delays: lock}
	status := &statusapi.Handler{Dependencies: d, BucketInfo: buckets}
	cluster := &clusterapi.Handler{Dependencies: d, Delays: lock, Status: status}
	people := &peopleapi.Handler{Dependencies: d, Limits: peopleapi.NewLimits(d.Env), Access: access}
	trash := &trashapi.Handler{Dependencies: d}
	content := &contentapi.Handler{Dependencies: d}
	repair := &repairapi.Handler{Dependencies: d, Delays: lock}
	monitor := &monitorapi.Handler{Dependencies: d, Delays: lock, Access: access}
	backup := &backupapi.Handler{Dependencies: d, Layouts: layout, Monitor: monitor}
	mail := &mailapi.Handler{Dependencies: d}

	// The subjects send requests to the members, and also serve them.
	d.Peers.Local = func(ctx context.Context, req *peer.Request) (any, error) {
		return servePeer(ctx, monitor, repair, req)
	}
	return []any{access, lock, buckets, layout, status, cluster, people, repair, monitor, backup, mail, trash, content}
}
