package diagnosis

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"granary/core/s3/policy"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
)

// plainDestinationWarnings returns one warning for all the hosts to which the cluster sends without TLS.
func (h *Service) plainDestinationWarnings() (list health.Warnings) {
	// Damaged metadata has its own warning.
	var destinations []string
	buckets, _ := h.findBuckets(exposedDestination)
	for _, b := range buckets {
		destinations = append(destinations, ListDestinationURLs(&b)...)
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
		if host := FindExposedHost(d); host != "" && !slices.Contains(hosts, host) {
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

// privateSuffixes end the host names that the public DNS does not resolve.
var privateSuffixes = []string{".localhost", ".local", ".localdomain", ".lan", ".home.arpa", ".internal", ".svc"}

// FindExposedHost returns the host of a destination that is reached by plain HTTP and may lie beyond a private network,
// and otherwise "". It judges a name by its form, because the nodes may resolve it differently, now or later.
func FindExposedHost(destination string) string {
	u, err := url.Parse(destination)
	if err != nil || !usesPlainHTTP(u) {
		return ""
	}

	host := strings.ToLower(u.Hostname())
	isPrivate := !strings.Contains(host, ".") ||
		slices.ContainsFunc(privateSuffixes, func(suffix string) bool { return strings.HasSuffix(host, suffix) })
	if a, err := netip.ParseAddr(host); err == nil {
		isPrivate = policy.IsLocalAddress(a)
	}
	if isPrivate {
		return ""
	}
	return host
}

// usesPlainHTTP also knows the options with which the URLs of ntfy and Matrix turn TLS off.
func usesPlainHTTP(u *url.URL) bool {
	if u.Scheme != "ntfy" && u.Scheme != "matrix" {
		return u.Scheme == "http"
	}
	options, _ := url.ParseQuery(strings.ToLower(u.RawQuery)) // the sender refuses a malformed query
	disablesTLS := slices.Contains([]string{"yes", "y", "true", "1"}, options.Get("disabletls"))
	return disablesTLS || options.Get("scheme") == "http"
}

// ListDestinationURLs returns the URLs of a bucket's replication, read-through and private webhooks. Some may be empty.
func ListDestinationURLs(b *bucket.Bucket) (urls []string) {
	if b.Replication != nil {
		urls = append(urls, b.Replication.Endpoint, b.Replication.K2VEndpoint)
	}
	if b.Source != nil {
		urls = append(urls, b.Source.Endpoint)
	}
	for _, feed := range b.NotificationFeeds().Split() {
		urls = append(urls, b.RulesOfFeed(feed)[0].URL)
	}
	return urls
}
