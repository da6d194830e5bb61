package admin

import (
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/contentapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/mailapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/api/admin/subject"
	"granary/core/api/admin/trashapi"
)

// subjects holds the handler of each subject of the API.
type subjects struct {
	access  *accessapi.Handler
	lock    *lockapi.Handler
	buckets *bucketapi.Handler
	layout  *layoutapi.Handler
	status  *statusapi.Handler
	cluster *clusterapi.Handler
	people  *peopleapi.Handler
	trash   *trashapi.Handler
	content *contentapi.Handler
	repair  *repairapi.Handler
	monitor *monitorapi.Handler
	backup  *backupapi.Handler
	mail    *mailapi.Handler
}

// newSubjects connects the subjects. A subject uses only those that precede it.
func newSubjects(d *subject.Dependencies) *subjects {
	s := &subjects{}
	s.access = &accessapi.Handler{Dependencies: d}
	s.lock = &lockapi.Handler{Dependencies: d}
	s.buckets = &bucketapi.Handler{Dependencies: d, Access: s.access}
	s.layout = &layoutapi.Handler{Dependencies: d, Delays: s.lock}
	s.status = &statusapi.Handler{Dependencies: d, BucketInfo: s.buckets}
	s.cluster = &clusterapi.Handler{Dependencies: d, Delays: s.lock, Status: s.status}
	s.people = &peopleapi.Handler{Dependencies: d, Limits: peopleapi.NewLimits(d.Env), Access: s.access}
	s.trash = &trashapi.Handler{Dependencies: d}
	s.content = &contentapi.Handler{Dependencies: d}
	s.repair = &repairapi.Handler{Dependencies: d, Delays: s.lock}
	s.monitor = &monitorapi.Handler{Dependencies: d, Delays: s.lock, Access: s.access}
	s.backup = &backupapi.Handler{Dependencies: d, Layouts: s.layout, Monitor: s.monitor}
	s.mail = &mailapi.Handler{Dependencies: d}
	return s
}

// handlers returns the handlers for the router.
func (s *subjects) handlers() []any {
	return []any{s.access, s.lock, s.buckets, s.layout, s.status, s.cluster, s.people, s.repair, s.monitor, s.backup,
		s.mail, s.trash, s.content}
}
