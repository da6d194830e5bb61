package admin

import (
	"context"

	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/lib/job"
	"granary/core/service/nodeinfo"
)

// servePeer performs a request of the admin API of any member, including this node.
func (s *subjects) servePeer(ctx context.Context, req *peer.Request) (out any, err error) {
	f := s.status.ProcessInfo(ctx)
	self := peer.NodeRef{ID: s.status.Env.Self().String(), Name: f.Name}

	switch req.Action {
	case peer.ActionDetails:
		if len(f.Disks) == 0 {
			f.Disks = []nodeinfo.Disk{{Total: f.DiskTotal, Free: f.DiskFree, Error: f.DiskError}}
		}
		out = monitorapi.NodeDetails{
			NodeRef:       self,
			UptimeSeconds: f.Uptime.Seconds(),
			Disks:         f.Disks,
			GarbageBytes:  new(s.status.Diagnosis.GarbageBytes()),
		}
	case peer.ActionJobs:
		out = monitorapi.NodeJobs{NodeRef: self, Jobs: s.monitor.LocalJobs()}
	case peer.ActionTraffic:
		out = monitorapi.NodeTraffic{NodeRef: self, Minutes: s.monitor.Recent.TrafficByMinute()}
	case peer.ActionDenied:
		out = monitorapi.NodeDeniedRequests{NodeRef: self, Requests: s.monitor.Recent.Denied()}
	case peer.ActionPauseJob:
		out, err = s.monitor.UpdateJob(req.Job, (*job.Job).Pause)
	case peer.ActionResumeJob:
		out, err = s.monitor.UpdateJob(req.Job, (*job.Job).Resume)
	case peer.ActionRunLifecycle:
		s.buckets.Lifecycle.RequestScan(req.Job)
		out = self
	case peer.ActionFlushIndex:
		out, err = self, s.content.Items.FlushIndex(ctx)
	case peer.ActionLostBlocks:
		out, err = s.repair.LocalLostBlocks(req.Blocks)
	case peer.ActionMarkLost:
		out, err = s.repair.MarkLostLocally(ctx, req.Blocks)
	default:
		err = route.BadRequest("the node does not support the request %.40q: upgrade it", req.Action)
	}
	return out, err
}
