package campaign

import (
	"context"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/service/health"
	"granary/sim/check"
)

// checkMetadataWarnings checks, once for each storage node, that the status warns when its separate metadata disk has
// become nearly full. It is called after every upload, so that the disk usually still has room.
func (sr *spaceRun) checkMetadataWarnings() error {
	for _, m := range sr.w.Machines {
		isNearlyFull := func() bool {
			return !m.Down() && m.MetadataDiskPercent() > health.WarnPercent && m.InSync() &&
				m.Node.Cluster().Layouts().Layout.IsStorageNode(m.ID)
		}
		if slices.Contains(sr.warnedAbout, m) || !isNearlyFull() {
			continue
		}
		sr.warnedAbout = append(sr.warnedAbout, m)
		if err := sr.w.Sched.Run(3 * time.Second); err != nil { // reports are cached
			return err
		}
		warnings, err := sr.w.FetchWarnings(sr.w.Machines[sr.runningNodes()[0]])
		if err != nil {
			return err
		}

		sr.w.Env.Sometimes("a metadata disk was nearly full", m.MetadataDiskPercent() < 100)
		namesNode := func(w health.Warning) bool { return w.Kind == "node-nearly-full" && w.Node == m.ID.String() }
		if isNearlyFull() && !slices.ContainsFunc(warnings, namesNode) {
			sr.report(check.WrongHealth, "the metadata disk of %s is %d %% full, but the status warns:\n%v",
				m.Name, m.MetadataDiskPercent(), warnings)
		}
	}
	return nil
}

// checkPlanCountsSmallObjects checks that the planner of a recovered cluster sees all acknowledged small objects.
func (sr *spaceRun) checkPlanCountsSmallObjects() error {
	var inline uint64
	for _, o := range sr.objects {
		if o.ETag != "" && o.size == inlineObjectSize {
			inline += inlineObjectSize
		}
	}
	return sr.w.Do(phaseTimeout, func(ctx context.Context) error {
		var plan layoutapi.Plan
		client := sr.w.AdminClient(sr.w.Machines[sr.runningNodes()[0]])
		if err := admin.PlanLayout.Call(ctx, client, layoutapi.PlanQuery{}, &plan); err != nil {
			return err
		}
		if plan.Usable.Stored < inline {
			sr.report(check.WrongHealth, "the plan counts %d bytes, but small objects alone have %d",
				plan.Usable.Stored, inline)
		}
		return nil
	})
}
