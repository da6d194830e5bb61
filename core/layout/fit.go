package layout

// FitTo returns the parameters that come closest to the owner's choice with the given roles. It records what it has to
// lower, so that StagedChanges.DesiredRoles can raise it again. With an erasure code, a lower result is invalid.
func (p Params) FitTo(roles []Role) Params {
	p = p.restoreOn(roles)
	nodes, zones, regions := CountDomains(roles)
	if nodes < p.Replicas {
		p.WantedReplicas = max(p.WantedReplicas, p.Replicas)
		p.Replicas = nodes
	}
	if regions < p.MinRegions {
		p.WantedRegions = max(p.WantedRegions, p.MinRegions)
		p.MinRegions = regions
	}
	p.MinZones = FitMinZones(p.MinZones, min(p.Replicas, zones))
	return p
}

// restoreOn raises what FitTo has lowered, as far as the roles allow. It does not pass through two replicas on the way
// to more, because every write would then need both nodes.
func (p Params) restoreOn(roles []Role) Params {
	if p.WantedReplicas == 0 && p.WantedRegions == 0 {
		return p
	}
	nodes, _, regions := CountDomains(roles)
	if possible := min(p.WantedReplicas, nodes); possible >= min(p.WantedReplicas, 3) {
		p.Replicas = max(p.Replicas, possible)
	}
	p.MinRegions = max(p.MinRegions, min(p.WantedRegions, regions, p.Replicas))

	if p.Replicas >= p.WantedReplicas {
		p.WantedReplicas = 0
	}
	if p.MinRegions >= p.WantedRegions {
		p.WantedRegions = 0
	}
	return p
}

// CountDomains counts the storage nodes among roles, and their zones and regions.
func CountDomains(roles []Role) (nodes, zones, regions int) {
	zoneSet, regionSet := map[ZoneName]bool{}, map[string]bool{}
	for _, r := range roles {
		if r.IsStorageNode() {
			nodes++
			zoneSet[r.Zone], regionSet[r.Zone.Region()] = true, true
		}
	}
	return nodes, len(zoneSet), len(regionSet)
}

// FitMinZones returns the value of Params.MinZones for replicas that can span only a number of zones. A minimum that
// cannot hold, or cannot fail, becomes zero instead of that number, which would stay in force when the cluster grows
// and let replicas share a zone.
func FitMinZones(minZones, possible int) int {
	if minZones > possible || possible == 1 {
		return 0
	}
	return minZones
}
