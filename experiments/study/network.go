package study

import (
	"fmt"
	"maps"
	"slices"

	"granary/netsim"
)

// object is a table of a TOML document.
type object = map[string]any

// pathKeys are the settings of a path in a topology file.
var pathKeys = []string{"delay", "jitter", "extra", "loss", "bandwidth"}

// listEntries returns the tables in a list. It skips other values, which netsim refuses.
func listEntries(list any) (entries []object) {
	values, _ := list.([]any)
	for _, value := range values {
		if entry, ok := value.(object); ok {
			entries = append(entries, entry)
		}
	}
	return entries
}

func textOf(entry object, key string) string {
	text, _ := entry[key].(string)
	return text
}

// changeTopology applies the table [network] to the document of a topology. The changes take precedence: they displace
// whatever in the document would override or exclude them. Both arguments may be modified, but changes keeps its
// meaning.
func changeTopology(document, changes object) error {
	splitLinks(document)
	splitLinks(changes)
	zoneOf := mapZones(document, changes)
	for _, link := range listEntries(document["link"]) {
		from, to := textOf(link, "from"), textOf(link, "to")
		general, _ := changes[nameGeneralPath(zoneOf[from], zoneOf[to])].(object)
		for _, key := range pathKeys {
			isNodeLink := zoneOf[from] != from
			if general[key] != nil || (isNodeLink && findLink(changes, zoneOf[from], zoneOf[to])[key] != nil) {
				delete(link, key)
			}
		}
	}
	for _, zone := range listEntries(document["zone"]) {
		for _, changed := range listEntries(changes["zone"]) {
			if textOf(changed, "name") != textOf(zone, "name") {
				continue
			}
			displaceZoneSettings(zone, changed)
			if changed["schedule"] != nil && zone["schedule"] != nil {
				return fmt.Errorf("the schedule of the zone %q would replace the topology's, and lose a rate or a "+
					"delay that only that one sets; add the missing up, down or delay to the zone or its steps",
					textOf(zone, "name"))
			}
		}
	}
	mergeValues(document, changes, "")
	return nil
}

// splitLinks replaces each link for both directions with two links.
func splitLinks(document object) {
	links, _ := document["link"].([]any)
	for _, link := range listEntries(links) {
		if isBoth, ok := link["both"].(bool); ok {
			delete(link, "both")
			if isBoth && textOf(link, "from") != textOf(link, "to") {
				reverse := maps.Clone(link)
				reverse["from"], reverse["to"] = textOf(link, "to"), textOf(link, "from")
				links = append(links, reverse)
				document["link"] = links
			}
		}
	}
}

// mapZones maps the name of each node to that of its zone, and the name of each zone with nodes to itself.
func mapZones(documents ...object) map[string]string {
	zoneOf := map[string]string{}
	for _, document := range documents {
		for _, node := range listEntries(document["node"]) {
			if zone := textOf(node, "zone"); zone != "" {
				zoneOf[textOf(node, "name")], zoneOf[zone] = zone, zone
			}
		}
	}
	return zoneOf
}

// nameGeneralPath returns the table that describes the path between two zones, unless a link does.
func nameGeneralPath(from, to string) string {
	if from == to {
		return "inside"
	}
	return "between"
}

// findLink returns nil if the document has no such link.
func findLink(document object, from, to string) object {
	for _, link := range listEntries(document["link"]) {
		if textOf(link, "from") == from && textOf(link, "to") == to {
			return link
		}
	}
	return nil
}

// displaceZoneSettings removes the settings of a zone that conflict with its changes. A rate or a delay is either
// constant, scheduled or traced, and the queue of one direction would override that of both.
func displaceZoneSettings(zone, changed object) {
	for _, key := range []string{"up", "down", "delay"} {
		setsKey := func(step object) bool { return step[key] != nil }
		isScheduled := slices.ContainsFunc(listEntries(changed["schedule"]), setsKey)
		if isScheduled || changed[key] != nil || changed[key+"_trace"] != nil {
			delete(zone, key)
			delete(zone, key+"_trace")
			removeFromSchedule(zone, key)
		}
	}
	if changed["queue"] != nil {
		delete(zone, "up_queue")
		delete(zone, "down_queue")
	}
}

// removeFromSchedule removes a setting from all steps of a zone's valid schedule.
func removeFromSchedule(zone object, key string) {
	current := object{}
	for _, step := range listEntries(zone["schedule"]) {
		delete(step, key)
		maps.Copy(current, step)
		maps.Copy(step, current) // a step must set something
	}
	if len(current) <= 1 {
		delete(zone, "schedule")
	}
}

// mergeValues returns the TOML value base, which has the given key, with the changes applied. Tables are merged key by
// key. So are the zones, nodes and links with the same name or the same ends. Any other value is replaced.
func mergeValues(base, changes any, key string) any {
	switch base := base.(type) {
	case object:
		if table, ok := changes.(object); ok {
			if key == "extra" {
				base = maps.Clone(base) // the two directions of a link may share it
			}
			for key, value := range table {
				base[key] = mergeValues(base[key], value, key)
			}
			return base
		}
	case []any:
		if list, ok := changes.([]any); ok && slices.Contains([]string{"zone", "node", "link"}, key) {
			for _, entry := range list {
				isSame := func(other any) bool { return identifyEntry(other) == identifyEntry(entry) }
				if i := slices.IndexFunc(base, isSame); i >= 0 {
					base[i] = mergeValues(base[i], entry, "")
				} else {
					base = append(base, entry)
				}
			}
			return base
		}
	}
	return changes
}

func identifyEntry(entry any) [3]string {
	table, _ := entry.(object)
	return [3]string{textOf(table, "name"), textOf(table, "from"), textOf(table, "to")}
}

// checkNetworkEffects refuses the settings of [network] that no packet would meet. The topology must be valid.
func (s *study) checkNetworkEffects(v *variant) {
	t := &v.topology
	for i, changed := range listEntries(v.Network["zone"]) {
		name, path := textOf(changed, "name"), joinPath("network.zone", i)
		n := slices.IndexFunc(t.Nodes, func(n netsim.Node) bool { return n.Zone == name })
		if !s.require(n >= 0, path, "the zone %q has no nodes, so its settings have no effect; check its name", name) {
			continue
		}
		z := t.ZoneOf(t.Nodes[n].Name)
		hasUp := z.Up != 0 || z.UpSchedule != nil || changed["up"] != nil
		hasDown := z.Down != 0 || z.DownSchedule != nil || changed["down"] != nil
		for key, hasRate := range map[string]bool{"queue": hasUp || hasDown, "up_queue": hasUp, "down_queue": hasDown} {
			s.require(hasRate || changed[key] == nil, path+"."+key,
				"%s has no effect, because that link of the zone %q has no rate", key, name)
		}
	}

	for _, name := range []string{"between", "inside"} {
		general, _ := v.Network[name].(object)
		for key := range general {
			isUsed := slices.ContainsFunc(t.Nodes, func(a netsim.Node) bool {
				return slices.ContainsFunc(t.Nodes, func(b netsim.Node) bool {
					ofNodes, ofZones := findLink(v.Network, a.Name, b.Name), findLink(v.Network, a.Zone, b.Zone)
					isOverridden := ofNodes[key] != nil || ofZones[key] != nil
					return a != b && nameGeneralPath(a.Zone, b.Zone) == name && !isOverridden
				})
			})
			s.require(isUsed, "network."+name+"."+key,
				"%s.%s has no effect: no two nodes have such a path, or the study's links override it", name, key)
		}
	}
}
