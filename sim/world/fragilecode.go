package world

import (
	"context"
	"fmt"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/layoutapi"
	"granary/core/layout"
	"granary/core/layout/plan"
)

// CheckFragileCodeRefused checks that a cluster with full copies in three zones and a fourth storage node refuses the
// code 3+1, which must put two fragments into one zone. It does nothing in other clusters, and changes nothing.
func (w *World) CheckFragileCodeRefused(m *Machine) error {
	live := m.Node.Cluster().Layouts().Layout
	zones := map[layout.ZoneName]bool{}
	for _, role := range live.Roles {
		if role.IsStorageNode() {
			zones[role.Zone] = true
		}
	}
	hasSpreadCopies := !live.Params.HasCode() && live.Params.Replicas > 1 && live.Params.MinZones != 1
	if !hasSpreadCopies || len(zones) != 3 || len(live.StorageNodes()) < 4 {
		return nil
	}

	w.Env.Sometimes("a fragile code was proposed", true)
	var request layoutapi.SimulateRequest
	request.Code = new("3+1")
	return w.Do(time.Minute, func(ctx context.Context) error {
		err := admin.SimulateLayout.Call(ctx, w.AdminClient(m), request, &layoutapi.LayoutSimulation{})
		if err == nil || !strings.Contains(err.Error(), string(plan.ZoneLossDestroysData)) {
			return fmt.Errorf("the code 3+1 in three zones is not refused as fragile: %v", err)
		}
		return nil
	})
}
