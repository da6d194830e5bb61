package statusapi

import (
	"slices"
	"strings"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
)

// plainDestinationWarnings returns one warning for all the hosts to which the cluster sends without TLS.
func (h *Handler) plainDestinationWarnings() (list health.Warnings) {
	// Damaged metadata has its own warning.
	var destinations []string
	if scan, err := h.scanBuckets(); err == nil {
		for _, name := range scan.exposedBuckets { // read again, so that a correction ends the warning at once
			if found, _ := h.Buckets.Search(bucket.SearchQuery{From: name, Limit: 1}); len(found) == 1 {
				destinations = append(destinations, bucketapi.ListDestinationURLs(&found[0])...)
			}
		}
	}
	webhooks, _ := h.Buckets.Cluster().Webhooks()
	for _, w := range webhooks {
		destinations = append(destinations, w.URL)
	}
	alerts, _ := h.Alerts.Destinations()
	for _, d := range alerts {
		destinations = append(destinations, d.URL)
	}
	backups, _ := h.Backups.Destinations()
	for _, d := range backups {
		destinations = append(destinations, d.Name)
	}

	var hosts []string
	for _, d := range destinations {
		if host := route.FindExposedHost(d); host != "" && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	slices.Sort(hosts)
	list.Add(health.Warning{
		Kind:  warning.PlainHTTPDestination,
		Basis: strings.Join(hosts, " "),
		Title: "the cluster sends data without TLS to " + strings.Join(hosts[:min(len(hosts), 3)], ", "),
		Cause: "Others on the network path can read or change what is exchanged with such a host. It is a " +
			"replica, the source of an import, a webhook, or the destination of alerts or of a backup.",
		Remedy: "Set the destination again with HTTPS.",
	})
	return list
}
