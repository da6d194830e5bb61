package admin

import (
	"context"

	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/route"
	"granary/core/lib/job"
	"granary/core/service/nodeinfo"
)

// servePeer performs a request of the admin API of any member, including this node.
func servePeer(ctx context.Context, monitor *monitorapi.Handler, repair *repairapi.Handler,
	req *peer.Request) (out any, err error) {
	d := monitor.Dependencies
	f := d.ProcessInfo(ctx)
	self := peer.NodeRef{ID: d.Env.Self().String(), Name: f.Name}

	switch req.Action {
	case peer.ActionDetails:
		if len(f.Disks) == 0 {
			f.Disks = []nodeinfo.Disk{{Total: f.DiskTotal, Free: f.DiskFree, Error: f.DiskError}}
		}
		out = monitorapi.NodeDetails{
			NodeRef:       self,
			UptimeSeconds: f.Uptime.Seconds(),
			Disks:         f.Disks,
			GarbageBytes:  new(d.Diagnosis.GarbageBytes()),
		}
	case peer.ActionJobs:
		out = monitorapi.NodeJobs{NodeRef: self, Jobs: monitor.LocalJobs()}
	case peer.ActionTraffic:
		out = monitorapi.NodeTraffic{NodeRef: self, Minutes: d.Recent.TrafficByMinute()}
	case peer.ActionDenied:
		out = monitorapi.NodeDeniedRequests{NodeRef: self, Requests: d.Recent.Denied()}
	case peer.ActionPauseJob:
		out, err = monitor.UpdateJob(req.Job, (*job.Job).Pause)
	case peer.ActionResumeJob:
		out, err = monitor.UpdateJob(req.Job, (*job.Job).Resume)
	case peer.ActionRunLifecycle:
		d.Lifecycle.RequestScan(req.Job)
		out = self
	case peer.ActionFlushIndex:
		out, err = self, d.Items.FlushIndex(ctx)
	case peer.ActionLostBlocks:
		out, err = repair.LocalLostBlocks(req.Blocks)
	case peer.ActionMarkLost:
		out, err = repair.MarkLostLocally(ctx, req.Blocks)
	default:
		err = route.BadRequest("the node does not support the request %.40q: upgrade it", req.Action)
	}
	return out, err
}
