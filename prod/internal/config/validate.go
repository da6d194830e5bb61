package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"granary/core/s3/auth"
	"granary/prod/internal/system/failpoint"
)

// Valid ranges of the settings.
const (
	nameMax             = 64 // length of a node name, zone or region, in bytes
	domainMax           = 255
	connectionsMin      = 16
	connectionsMax      = 1 << 20
	requestRateMax      = 1_000_000
	byteRateMin         = 1 << 10
	byteRateMax         = 1 << 40
	bucketsMax          = 1_000_000
	headerSizeMin       = 8 << 10
	headerSizeMax       = 1 << 20
	valueSizeMin        = 1 << 10
	valueSizeMax        = 3 << 20
	timeoutMin          = 100 * time.Millisecond
	timeoutMax          = time.Hour
	snapshotIntervalMin = time.Second
	snapshotIntervalMax = 30 * 24 * time.Hour
	snapshotsMax        = 1000
	// requestTimeMin is the lower bound of gc.max_request_duration. It exceeds the clock error between nodes and
	// the longest write deadline.
	requestTimeMin = time.Minute
	requestTimeMax = 30 * 24 * time.Hour
	// auditSizeMin is also the granularity of the audit log's rotation size.
	auditSizeMin = 1 << 20
	auditSizeMax = 1 << 40
	auditKeepMax = 10_000
)

// rejectKey records an error about the value of a key, at the place that has set it.
func (l *loader) rejectKey(name, format string, args ...any) {
	l.addError(l.out.Origin(name), "%s: %s", name, fmt.Sprintf(format, args...))
}

func (l *loader) recordKeyError(name string, err error) {
	if err != nil {
		l.rejectKey(name, "%v", err)
	}
}

// validateAll checks every value and records all errors.
func (l *loader) validateAll() {
	c := &l.out.Config
	l.recordKeyError("node.name", checkDisplayName(c.Node.Name))
	l.recordKeyError("node.zone", checkDisplayName(c.Node.Zone))
	l.recordKeyError("node.capacity", checkRange(c.Node.Capacity, 0, 1<<60))
	if c.Data.Dir == "" {
		l.rejectKey("data.dir", "must not be empty")
	}

	if _, err := c.Data.BlockDisks(); err != nil {
		l.rejectKey("data.disks", "%v", err)
	} else if len(c.Data.Disks) > 0 && c.Data.BlockDir != "" {
		l.rejectKey("data.disks", "cannot be combined with data.block_dir: move that "+
			"directory into data.disks")
	}

	l.recordKeyError("data.reserve", checkRange(c.Data.Reserve, 0, 1<<60))
	if c.Peers.Advertise != "" {
		c.Peers.Advertise = withPeersPort(c.Peers.Advertise)
	}

	l.recordKeyError("peers.listen", checkListenAddr(c.Peers.Listen, true))
	l.recordKeyError("peers.advertise", checkAdvertise(c.Peers.Advertise))
	l.recordKeyError("peers.upload_limit", checkBandwidthLimit(c.Peers.UploadLimit))
	l.recordKeyError("peers.download_limit", checkBandwidthLimit(c.Peers.DownloadLimit))
	l.validateJobs(c.Jobs)
	for _, parents := range [][]string{c.S3.Domains, c.Web.Domains} {
		for i := range parents {
			parents[i] = strings.TrimPrefix(parents[i], ".") // as in Garage's root_domain
		}
	}
	l.validateS3(c.S3)
	l.recordKeyError("k2v.listen", checkListenAddr(c.K2V.Listen, true))
	l.recordKeyError("k2v.max_value_size", checkRange(c.K2V.MaxValueSize, valueSizeMin, valueSizeMax))
	l.validateWeb(c.Web)
	l.validateMail(c.Mail)
	l.checkPlainHTTP("s3.listen", c.S3.Listen, c.S3.TLS())
	l.checkPlainHTTP("k2v.listen", c.K2V.Listen, c.S3.TLS())
	l.checkPlainHTTP("web.listen", c.Web.Listen, c.Web.TLS())
	if !strings.HasPrefix(c.ACME.Directory, "https://") {
		l.rejectKey("acme.directory", "%.80q: expected an https:// URL", c.ACME.Directory)
	}

	l.recordKeyError("acme.max_tenant_names", checkRange(c.ACME.MaxTenantNames, 0, tenantNamesMax))

	l.validateAdmin(c.Admin)
	l.validateAudit(c.Audit)
	l.validateMetadata(c.Metadata)
	l.validateGC(c.GC)
	l.validateDev(c.Dev)
	l.recordKeyError("log.level", checkOneOf(c.Log.Level, "debug", "info", "warn", "error"))
	l.recordKeyError("log.format", checkOneOf(c.Log.Format, "text", "json"))
	if d := c.Log.SlowRequest; d < 0 {
		l.rejectKey("log.slow_request", "%v: must not be negative", d)
	}
}

func (l *loader) validateMetadata(m Metadata) {
	if d := m.SnapshotEvery; d != 0 && (d < snapshotIntervalMin || d > snapshotIntervalMax) {
		l.rejectKey("metadata.snapshot_every", "%v: must be 0s or between %v and %v", d,
			snapshotIntervalMin, snapshotIntervalMax)
	}
	l.recordKeyError("metadata.snapshots", checkRange(m.Snapshots, 0, snapshotsMax))
}

func (l *loader) validateS3(s S3) {
	l.recordKeyError("s3.listen", checkListenAddr(s.Listen, false))
	switch {
	case len(s.Region) > nameMax:
		l.rejectKey("s3.region", "%.40q: must have at most %d characters", s.Region, nameMax)
	case strings.Trim(s.Region, "abcdefghijklmnopqrstuvwxyz0123456789-") != "":
		l.rejectKey("s3.region", "%.40q: must contain only lowercase letters, digits and hyphens", s.Region)
	}

	_, err := auth.ParseSigV2(s.SignatureV2)
	l.recordKeyError("s3.signature_v2", err)
	l.checkDomains("s3.domains", s.Domains)
	for _, origin := range s.CORSOrigins {
		l.recordKeyError("s3.cors_origins", checkCORSOrigin(origin))
	}
	l.checkTLSPair("s3", s.TLSCert, s.TLSKey)
	_, err = s.ParseTrustedProxies()
	l.recordKeyError("s3.trusted_proxies", err)
	l.recordKeyError("s3.max_header_size", checkRange(s.MaxHeaderSize, headerSizeMin, headerSizeMax))
	l.recordKeyError("s3.header_timeout", checkTimeout(s.HeaderTimeout))
	l.recordKeyError("s3.stall_timeout", checkTimeout(s.StallTimeout))
	l.recordKeyError("s3.idle_timeout", checkTimeout(s.IdleTimeout))
	l.recordKeyError("s3.max_connections", checkRange(s.MaxConnections, connectionsMin, connectionsMax))

	l.recordKeyError("s3.request_rate", checkRange(s.RequestRate, 0, requestRateMax))
	if s.ByteRate != 0 {
		l.recordKeyError("s3.byte_rate", checkRange(Size(s.ByteRate), byteRateMin, byteRateMax))
	}
	l.recordKeyError("s3.max_buckets", checkRange(s.MaxBuckets, 0, bucketsMax))
}

// corsOriginPattern matches an origin as browsers send it, in which * may stand for a part of the host or port.
var corsOriginPattern = regexp.MustCompile(`^(\*|[a-z][a-z0-9+.-]*://[a-z0-9_.:*\[\]-]+)$`)

// checkCORSOrigin rejects an origin that could never match, such as one with a trailing slash.
func checkCORSOrigin(origin string) error {
	if !corsOriginPattern.MatchString(origin) || strings.Count(origin, "*") > 1 {
		return fmt.Errorf("%.60q: expected * or an origin such as https://app.example.org, in lower case, "+
			"without a path and with at most one *", origin)
	}
	return nil
}

func (l *loader) checkDomains(name string, domains []string) {
	for _, d := range domains {
		if d == "" || len(d) > domainMax || strings.ContainsAny(d, ":/ *") || strings.HasPrefix(d, ".") {
			l.rejectKey(name, "%.60q: expected a domain name without a port", d)
		}
	}
}

// tenantNamesMax is the upper bound of acme.max_tenant_names. A week's host names must fit in one small file.
const tenantNamesMax = 200

func (l *loader) validateWeb(w Web) {
	l.recordKeyError("web.listen", checkListenAddr(w.Listen, true))
	l.recordKeyError("web.http_listen", checkListenAddr(w.HTTPListen, true))
	l.checkDomains("web.domains", w.Domains)
	for _, host := range w.ReservedHosts {
		l.checkDomains("web.reserved_hosts", []string{strings.TrimPrefix(host, "*.")})
	}
	l.checkTLSPair("web", w.TLSCert, w.TLSKey)
	if w.HTTPListen != "" && (w.Listen == "" || !w.TLS()) {
		l.rejectKey("web.http_listen", "requires web.listen and web.tls_cert; to "+
			"serve websites without TLS, set only web.listen")
	}
}

func (l *loader) validateGC(r GC) {
	if failpoint.Pass("config/short-requests") != nil { // lets the crash tests collect garbage within a minute
		return
	}
	l.recordKeyError("gc.max_request_duration", checkRange(r.MaxRequestDuration, requestTimeMin, requestTimeMax))
}

func (l *loader) validateDev(d Dev) {
	if day := d.LifecycleDay; day < time.Second || day > 24*time.Hour || day%time.Second != 0 {
		l.rejectKey("dev.lifecycle_day", "%v: must be whole seconds between 1s and 24h", day)
	}
}

func (l *loader) validateAudit(a Audit) {
	l.recordKeyError("audit.max_size", checkRange(a.MaxSize, auditSizeMin, auditSizeMax))
	l.recordKeyError("audit.keep", checkRange(a.Keep, 0, auditKeepMax))
}

// originPattern matches a URL origin or the empty string. Its second group is an IPv6 address.
var originPattern = regexp.MustCompile(`^(https?://(?:[a-z0-9.-]+|\[([0-9a-f:]+)\])(:[0-9]{1,5})?)?$`)

func checkURLOrigin(url string) error {
	match := originPattern.FindStringSubmatch(url)
	if match == nil {
		return fmt.Errorf("%.80q: expected https://host or https://host:port, in lowercase and without a path", url)
	}

	// Browsers shorten an address before they send it, and the result must equal what the node has signed.
	if ip, err := netip.ParseAddr(match[2]); match[2] != "" && (err != nil || ip.String() != match[2]) {
		return fmt.Errorf("%.80q: expected an IPv6 address in its shortest form, such as [2001:db8::1]", url)
	}
	return nil
}

// NormalizeOrigin formats a URL as browsers do, without the default port.
func NormalizeOrigin(url string) string {
	if strings.HasPrefix(url, "https:") {
		return strings.TrimSuffix(url, ":443")
	}
	return strings.TrimSuffix(url, ":80")
}

// validateOrigins checks the public URLs. They must all differ, because browsers isolate only origins.
func (l *loader) validateOrigins(a Admin) {
	keyOf := map[string]string{}
	for _, o := range []struct{ key, url string }{
		{"admin.s3_url", a.S3URL}, {"admin.console_url", a.URL}, {"admin.members_url", a.MembersURL},
	} {
		l.recordKeyError(o.key, checkURLOrigin(o.url))
		if other := keyOf[NormalizeOrigin(o.url)]; other != "" && o.url != "" {
			l.rejectKey(o.key, "%s is also %s; the console needs its own host name or port, at which "+
				"no objects are served", o.url, other)
		}
		keyOf[NormalizeOrigin(o.url)] = o.key
	}

	if a.TLSCert == ACME && !strings.HasPrefix(a.URL, "https://") {
		l.rejectKey("admin.tls_cert", "%s requires an https:// URL in admin.console_url", ACME)
	}
}

func (l *loader) validateMembersListener(a Admin) {
	const listen, url = "admin.members_listen", "admin.members_url"
	l.recordKeyError(listen, checkListenAddr(a.MembersListen, true))
	l.checkPlainHTTP(listen, a.MembersListen, l.out.S3.TLS())
	switch {
	case a.MembersListen != "" && (a.MembersURL == "" || a.S3URL == ""):
		l.rejectKey(listen, "requires %s and admin.s3_url, at which the browsers of members reach "+
			"this listener and S3", url)
	case a.MembersListen == "" && a.MembersURL != "":
		l.rejectKey(url, "requires %s", listen)
	}
}

func (l *loader) validateAdmin(a Admin) {
	l.validateOrigins(a)
	l.validateMembersListener(a)
	l.recordKeyError("admin.object_lock_delay", checkRange(a.ObjectLockDelay, time.Second, 365*24*time.Hour))

	l.checkTLSPair("admin", a.TLSCert, a.TLSKey)
	if a.Listen == AdminAuto {
		return
	}

	l.recordKeyError("admin.listen", checkListenAddr(a.Listen, true))
	if a.Listen != "" && !a.TLS() && !a.AllowHTTP && len(l.out.S3.TrustedProxies) == 0 && !IsLoopback(a.Listen) {
		l.rejectKey("admin.listen", "%s is not a loopback address and requires "+
			"admin.tls_cert and admin.tls_key, your reverse proxy in s3.trusted_proxies, or admin.allow_http = true",
			a.Listen)
	}
}

// checkTLSPair checks that a section sets its certificate and private key together.
func (l *loader) checkTLSPair(section, cert, key string) {
	switch {
	case cert == ACME:
		if l.out.ACME.Email == "" {
			l.rejectKey(section+".tls_cert", "%s requires acme.email", ACME)
		}
	case cert != "" && key == "":
		l.rejectKey(section+".tls_cert", "requires %s.tls_key", section)
	case cert == "" && key != "":
		l.rejectKey(section+".tls_key", "requires %s.tls_cert", section)
	}
}

// checkPlainHTTP rejects a non-loopback listener without TLS, unless plain HTTP or trusted proxies are
// configured.
func (l *loader) checkPlainHTTP(name, addr string, tls bool) {
	s := l.out.S3
	if tls || s.AllowHTTP || len(s.TrustedProxies) > 0 || !hasPort(addr) || IsLoopback(addr) {
		return
	}
	cert := "s3.tls_cert"
	if name == "web.listen" {
		cert = "web.tls_cert"
	}
	l.rejectKey(name, "%s is not a loopback address, and plain HTTP can be read by anyone on the "+
		"network path: set %s, list your reverse proxy in s3.trusted_proxies, or set s3.allow_http = true "+
		"(--allow-http)", addr, cert)
}

func checkDisplayName(s string) error {
	if len(s) > nameMax || !utf8.ValidString(s) ||
		strings.ContainsFunc(s, func(r rune) bool { return r < ' ' }) {
		return fmt.Errorf("%.40q: must be at most %d bytes of UTF-8 without control characters", s, nameMax)
	}
	return nil
}

func checkRange[T cmp.Ordered](value, low, high T) error {
	if value < low || value > high {
		return fmt.Errorf("%v: must be between %v and %v", value, low, high)
	}
	return nil
}

func checkTimeout(d time.Duration) error {
	if d < timeoutMin || d > timeoutMax {
		return fmt.Errorf("%s: must be between %s and %s", d, shortDuration(timeoutMin), shortDuration(timeoutMax))
	}
	return nil
}

func checkOneOf(s string, allowed ...string) error {
	if slices.Contains(allowed, s) {
		return nil
	}
	return fmt.Errorf("%.40q: must be one of %s", s, strings.Join(allowed, ", "))
}

func hasPort(addr string) bool {
	_, _, err := net.SplitHostPort(addr)
	return err == nil
}

// checkListenAddr validates a listen address.
func checkListenAddr(addr string, mayBeEmpty bool) error {
	if addr == "" && mayBeEmpty {
		return nil
	}
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%.60q: expected host:port", addr)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%.60q: the port must be a number up to 65535", addr)
	}
	return nil
}

// ParsePeerAddr validates the address of another node, given as HOST or HOST:PORT, and returns it as HOST:PORT.
func ParsePeerAddr(addr string) (string, error) {
	if strings.ContainsAny(addr, "/ ") {
		return "", fmt.Errorf("%.60q: expected host or host:port", addr)
	}
	addr = withPeersPort(addr)
	return addr, checkAdvertise(addr)
}

func withPeersPort(addr string) string {
	if hasPort(addr) {
		return addr
	}
	return net.JoinHostPort(strings.Trim(addr, "[]"), PeersPort)
}

func checkAdvertise(addr string) error {
	if addr == "" {
		return nil
	}
	if err := checkListenAddr(addr, false); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr)
	if ip, err := netip.ParseAddr(host); host == "" || (err == nil && ip.IsUnspecified()) || port == "0" {
		return fmt.Errorf("%.60q: must be an address that other nodes can connect to", addr)
	}
	return nil
}

// IsLoopback reports whether a host:port address is reachable only from this machine. The only host name that
// counts as loopback is localhost.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// PeerListenAddr returns the effective listen address for connections from other nodes.
func (c Config) PeerListenAddr() string {
	switch {
	case c.Peers.Listen != "":
		return c.Peers.Listen
	case c.Peers.Advertise == "":
		return net.JoinHostPort("127.0.0.1", PeersPort)
	}
	host, port, err := net.SplitHostPort(c.Peers.Advertise)
	if ip, bad := netip.ParseAddr(host); err == nil && bad == nil && ip.IsLoopback() {
		return c.Peers.Advertise
	}
	return net.JoinHostPort("", port)
}
