package config

import (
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
)

// Bounds of values.
const (
	nameMax        = 64 // bytes of a node's name, zone or region
	domainMax      = 255
	connectionsLow = 16
	connectionsTop = 1 << 20
	requestRateTop = 1_000_000
	byteRateLow    = 1 << 10
	byteRateTop    = 1 << 40
	bucketsTop     = 1_000_000
	headerLow      = 8 << 10
	headerTop      = 1 << 20
	valueLow       = 1 << 10
	valueTop       = 3 << 20
	timeoutLow     = 100 * time.Millisecond
	timeoutTop     = time.Hour
	snapshotLow    = time.Second
	snapshotTop    = 30 * 24 * time.Hour
	snapshotsTop   = 1000
	// requestLow is more than the error of a clock and the longest deadline of a write.
	requestLow = time.Minute
	requestTop = 30 * 24 * time.Hour
	// auditLow is the step in which the size of an audit file is counted.
	auditLow     = 1 << 20
	auditTop     = 1 << 40
	auditKeepTop = 10_000
)

// where says where a key's value comes from.
func (l *loader) where(name string) string {
	if at, ok := l.out.origin[name]; ok {
		return at
	}
	return "default"
}

func (l *loader) check(name string, err error) {
	if err != nil {
		l.fault(l.where(name), "%s: %v", name, err)
	}
}

// validate finds every fault of the values.
func (l *loader) validate() {
	c := &l.out.Config
	l.check("node.name", checkText(c.Node.Name))
	l.check("node.zone", checkText(c.Node.Zone))
	l.check("node.capacity", checkRange(c.Node.Capacity, 0, 1<<60))
	if c.Data.Folder == "" {
		l.fault(l.where("data.folder"), "data.folder: want a folder")
	}
	if _, err := c.Data.BlockDisks(); err != nil {
		l.fault(l.where("data.disks"), "data.disks: %v", err)
	} else if len(c.Data.Disks) > 0 && c.Data.Blocks != "" {
		l.fault(l.where("data.disks"), "data.disks: data.blocks is set too: make it one of the disks")
	}
	l.check("data.reserve", checkRange(c.Data.Reserve, 0, 1<<60))
	if c.Peers.Advertise != "" && !hasPort(c.Peers.Advertise) {
		c.Peers.Advertise = net.JoinHostPort(strings.Trim(c.Peers.Advertise, "[]"), PeersPort)
	}
	l.check("peers.listen", checkAddr(c.Peers.Listen, true))
	l.check("peers.advertise", checkAdvertise(c.Peers.Advertise))
	l.validateS3(c.S3)
	l.check("k2v.listen", checkAddr(c.K2V.Listen, true))
	l.check("k2v.value_max", checkRange(c.K2V.ValueMax, valueLow, valueTop))
	l.validateWeb(c.Web)
	l.validateMail(c.Mail)
	l.checkPlain("s3.listen", c.S3.Listen, c.S3.TLS())
	l.checkPlain("k2v.listen", c.K2V.Listen, c.S3.TLS())
	l.checkPlain("web.listen", c.Web.Listen, c.Web.TLS())
	if !strings.HasPrefix(c.ACME.Directory, "https://") {
		l.fault(l.where("acme.directory"), "acme.directory: %.80q: want an https:// URL", c.ACME.Directory)
	}
	if n := c.ACME.TenantNamesMax; n < 0 || n > tenantNamesTop {
		l.fault(l.where("acme.tenant_names_max"), "acme.tenant_names_max: %d: want 0 to %d", n,
			tenantNamesTop)
	}
	l.validateAdmin(c.Admin)
	l.validateAudit(c.Audit)
	l.validateMetadata(c.Metadata)
	l.validateReclaim(c.Reclaim)
	l.validateDev(c.Dev)
	l.check("log.level", checkOneOf(c.Log.Level, "debug", "info", "warn", "error"))
	l.check("log.format", checkOneOf(c.Log.Format, "text", "json"))
}

func (l *loader) validateMetadata(m Metadata) {
	if d := m.SnapshotEvery; d != 0 && (d < snapshotLow || d > snapshotTop) {
		l.fault(l.where("metadata.snapshot_every"), "metadata.snapshot_every: %v: want 0s, or %v to %v", d,
			snapshotLow, snapshotTop)
	}
	if n := m.Snapshots; n < 0 || n > snapshotsTop {
		l.fault(l.where("metadata.snapshots"), "metadata.snapshots: %d: want 0 to %d", n, snapshotsTop)
	}
}

func (l *loader) validateS3(s S3) {
	l.check("s3.listen", checkAddr(s.Listen, false))
	switch {
	case s.Region == "" || len(s.Region) > nameMax:
		l.fault(l.where("s3.region"), "s3.region: %.40q: want 1 to %d characters", s.Region, nameMax)
	case strings.Trim(s.Region, "abcdefghijklmnopqrstuvwxyz0123456789-") != "":
		l.fault(l.where("s3.region"), "s3.region: %.40q: want lower-case letters, digits and hyphens",
			s.Region)
	}
	_, err := auth.ParseSigV2(s.SignatureV2)
	l.check("s3.signature_v2", err)
	l.checkDomains("s3.domains", s.Domains)
	l.checkPair("s3", s.TLSCert, s.TLSKey)
	_, err = s.Proxies()
	l.check("s3.trusted_proxies", err)
	l.check("s3.header_max", checkRange(s.HeaderMax, headerLow, headerTop))
	l.check("s3.header_timeout", checkTime(s.HeaderTimeout))
	l.check("s3.stall_timeout", checkTime(s.StallTimeout))
	l.check("s3.idle_timeout", checkTime(s.IdleTimeout))
	if n := s.ConnectionsMax; n < connectionsLow || n > connectionsTop {
		l.fault(l.where("s3.connections_max"), "s3.connections_max: %d: want %d to %d", n, connectionsLow,
			connectionsTop)
	}
	if n := s.RequestRate; n < 0 || n > requestRateTop {
		l.fault(l.where("s3.request_rate"), "s3.request_rate: %d: want 0 to %d", n, requestRateTop)
	}
	if s.ByteRate != 0 {
		l.check("s3.byte_rate", checkRange(s.ByteRate, byteRateLow, byteRateTop))
	}
	if n := s.BucketsMax; n < 0 || n > bucketsTop {
		l.fault(l.where("s3.buckets_max"), "s3.buckets_max: %d: want 0 to %d", n, bucketsTop)
	}
}

func (l *loader) checkDomains(name string, domains []string) {
	for _, d := range domains {
		if d == "" || len(d) > domainMax || strings.ContainsAny(d, ":/ *") || strings.HasPrefix(d, ".") {
			l.fault(l.where(name), "%s: %.60q: want a domain, without port", name, d)
		}
	}
}

// tenantNamesTop bounds acme.tenant_names_max, since the names of a week are kept in one small file.
const tenantNamesTop = 200

func (l *loader) validateWeb(w Web) {
	l.check("web.listen", checkAddr(w.Listen, true))
	l.check("web.http_listen", checkAddr(w.HTTPListen, true))
	l.checkDomains("web.domains", w.Domains)
	for _, host := range w.ReservedHosts {
		l.checkDomains("web.reserved_hosts", []string{strings.TrimPrefix(host, "*.")})
	}
	l.checkPair("web", w.TLSCert, w.TLSKey)
	if w.HTTPListen != "" && (w.Listen == "" || !w.TLS()) {
		l.fault(l.where("web.http_listen"), "web.http_listen: needs web.listen and web.tls_cert: "+
			"without TLS, web.listen alone serves browsers")
	}
}

func (l *loader) validateReclaim(r Reclaim) {
	if d := r.RequestMax; d < requestLow || d > requestTop {
		l.fault(l.where("reclaim.request_max"), "reclaim.request_max: %v: want %v to %v", d, requestLow,
			requestTop)
	}
}

func (l *loader) validateDev(d Dev) {
	if day := d.LifecycleDay; day < time.Second || day > 24*time.Hour || day%time.Second != 0 {
		l.fault(l.where("dev.lifecycle_day"), "dev.lifecycle_day: %v: want whole seconds from 1s to 24h", day)
	}
}

func (l *loader) validateAudit(a Audit) {
	l.check("audit.size_max", checkRange(a.SizeMax, auditLow, auditTop))
	if a.Keep < 0 || a.Keep > auditKeepTop {
		l.fault(l.where("audit.keep"), "audit.keep: %d: want 0 to %d", a.Keep, auditKeepTop)
	}
}

// originForm matches the origin of a URL, or nothing.
var originForm = regexp.MustCompile(`^(https?://[a-z0-9.-]+(:[0-9]{1,5})?)?$`)

func checkOrigin(url string) error {
	if !originForm.MatchString(url) {
		return fmt.Errorf("%.80q: want https://host or https://host:port, in lower case, without a path", url)
	}
	return nil
}

func (l *loader) validateAdmin(a Admin) {
	l.check("admin.console_url", checkOrigin(a.URL))
	l.check("admin.s3_url", checkOrigin(a.S3URL))
	if a.URL != "" && strings.TrimSuffix(a.URL, ":443") == strings.TrimSuffix(a.S3URL, ":443") {
		l.fault(l.where("admin.console_url"), "admin.console_url: %s is also admin.s3_url; the console "+
			"needs a name or a port of its own, at which no objects are served", a.URL)
	}
	if d, longest := a.ObjectLockDelay, 365*24*time.Hour; d < time.Second || d > longest {
		l.fault(l.where("admin.object_lock_delay"), "admin.object_lock_delay: %v: want 1s to %v", d, longest)
	}
	l.check("admin.listen", checkAddr(a.Listen, true))
	l.checkPair("admin", a.TLSCert, a.TLSKey)
	if a.Listen != "" && !a.TLS() && !IsLoopback(a.Listen) {
		l.fault(l.where("admin.listen"), "admin.listen: %s is beyond loopback and needs admin.tls_cert and"+
			" admin.tls_key", a.Listen)
	}
}

// checkPair checks that certificate and key are given together.
func (l *loader) checkPair(section, cert, key string) {
	switch {
	case cert == ACME && section != "admin":
		if l.out.ACME.Email == "" {
			l.fault(l.where(section+".tls_cert"), "%s.tls_cert: %s needs acme.email", section, ACME)
		}
	case cert != "" && key == "":
		l.fault(l.where(section+".tls_cert"), "%s.tls_cert: needs %s.tls_key too", section, section)
	case cert == "" && key != "":
		l.fault(l.where(section+".tls_key"), "%s.tls_key: needs %s.tls_cert too", section, section)
	}
}

// checkPlain refuses to serve clients beyond loopback without TLS, unless somebody asked for it.
func (l *loader) checkPlain(name, addr string, tls bool) {
	s := l.out.S3
	if tls || s.PlainHTTP || len(s.TrustedProxies) > 0 || !hasPort(addr) || IsLoopback(addr) {
		return
	}
	cert := "s3.tls_cert"
	if name == "web.listen" {
		cert = "web.tls_cert"
	}
	l.fault(l.where(name), "%s: %s is beyond loopback, where everybody on the way can read plain HTTP: "+
		"set a certificate by %s, name the proxy in front by s3.trusted_proxies, or allow it by "+
		"s3.plain_http = true (--plain-http)", name, addr, cert)
}

func checkText(s string) error {
	if len(s) > nameMax || !utf8.ValidString(s) ||
		strings.ContainsFunc(s, func(r rune) bool { return r < ' ' }) {
		return fmt.Errorf("%.40q: want at most %d bytes of text, without control characters", s, nameMax)
	}
	return nil
}

func checkRange(s, low, high Size) error {
	if s < low || s > high {
		return fmt.Errorf("%s: want %s to %s", s, low, high)
	}
	return nil
}

func checkTime(d time.Duration) error {
	if d < timeoutLow || d > timeoutTop {
		return fmt.Errorf("%s: want %s to %s", d, shortDuration(timeoutLow), shortDuration(timeoutTop))
	}
	return nil
}

func checkOneOf(s string, allowed ...string) error {
	if slices.Contains(allowed, s) {
		return nil
	}
	return fmt.Errorf("%.40q: want one of %s", s, strings.Join(allowed, ", "))
}

func hasPort(addr string) bool {
	_, _, err := net.SplitHostPort(addr)
	return err == nil
}

// checkAddr checks an address to listen at.
func checkAddr(addr string, mayBeEmpty bool) error {
	if addr == "" && mayBeEmpty {
		return nil
	}
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%.60q: want host:port", addr)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%.60q: the port must be a number up to 65535", addr)
	}
	return nil
}

func checkAdvertise(addr string) error {
	if addr == "" {
		return nil
	}
	if err := checkAddr(addr, false); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr)
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() || port == "0" {
		return fmt.Errorf("%.60q: want an address that other nodes can dial", addr)
	}
	return nil
}

// IsLoopback reports whether an address host:port is reachable from this machine only. A name other than
// localhost is not.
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

// PeerListen returns the address to listen at for peers.
func (c Config) PeerListen() string {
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
