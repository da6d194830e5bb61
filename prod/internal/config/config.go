package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"time"
)

// Config is the complete configuration of a node. Start from Default. The table in keys.go documents each key
// and is the source of the example file.
type Config struct {
	Node     Node
	Data     Data
	Peers    Peers
	S3       S3
	K2V      K2V
	Web      Web
	Mail     Mail
	ACME     CertAuthority
	Admin    Admin
	Metadata Metadata
	GC       GC
	Jobs     Jobs
	Log      Log
	Audit    Audit
	Dev      Dev
	// Encryption configures encryption at rest of the data directory and the block disks.
	Encryption Encryption
}

// Node holds the node's display name and the zone and capacity with which it joins a cluster.
type Node struct {
	Name     string
	Zone     string
	Capacity Size // storage capacity; 0 means the disk size minus the reserve
}

// Data configures the data directory and the block disks.
type Data struct {
	Dir      string
	BlockDir string // directory for the blocks; defaults to the subdirectory "blocks" of Dir
	// Disks lists several block disks in the syntax of ParseBlockDisk. If it is empty, only BlockDir is used.
	Disks    []string
	Reserve  Size // free space that blocks may not use; 0 selects diskfs.DefaultReserve
	Fsync    bool
	Compress bool // compress the blocks that this node receives from clients
}

// Encryption configures encryption at rest.
type Encryption struct {
	KeyFile string // empty: encryption is disabled
}

// Peers configures the addresses and limits for traffic between nodes.
type Peers struct {
	Listen    string // listen address; if empty, PeerListenAddr derives one
	Advertise string // address at which other nodes reach this one; defaults to the listen address
	// UploadLimit and DownloadLimit limit the traffic with other zones; see BandwidthLimits. Empty: no limit.
	UploadLimit   string
	DownloadLimit string
}

// HasAddress reports whether an address has been chosen. Otherwise the node listens only on loopback.
func (p Peers) HasAddress() bool { return p.Listen != "" || p.Advertise != "" }

// S3 configures the S3 endpoint and its client limits.
type S3 struct {
	Listen         string
	Region         string // empty accepts every region; see RegionName
	Domains        []string
	CORSOrigins    []string // allowed for buckets without CORS rules
	SignatureV2    string
	TLSCert        string
	TLSKey         string
	AllowHTTP      bool     // allows S3, K2V and websites without TLS on non-loopback addresses
	TrustedProxies []string // addresses or networks of reverse proxies; see ParseTrustedProxies
	MaxHeaderSize  Size
	HeaderTimeout  time.Duration
	StallTimeout   time.Duration
	IdleTimeout    time.Duration
	MaxConnections int
	// RequestRate and ByteRate are per-client limits, in requests and bytes per second. 0 means unlimited.
	RequestRate int
	ByteRate    Rate
	MaxBuckets  int // per access key; 0: unlimited
}

// RegionName returns the region that the node reports to clients, which is us-east-1 if none is configured.
func (s S3) RegionName() string { return cmp.Or(s.Region, "us-east-1") }

// TLS reports whether the S3 endpoint uses TLS.
func (s S3) TLS() bool { return s.TLSCert != "" }

// ParseTrustedProxies returns the networks of the reverse proxies that are trusted to report a client's
// address.
//
// Errors: an entry is neither an IP address nor a network, or is a network that matches every address.
func (s S3) ParseTrustedProxies() ([]netip.Prefix, error) {
	return parseNetworks(s.TrustedProxies, "proxies")
}

// parseNetworks parses a list of IP addresses and CIDR networks. kind describes the hosts in error messages.
func parseNetworks(texts []string, kind string) (list []netip.Prefix, err error) {
	var errs []error
	for _, text := range texts {
		network, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			network, err = addr.Prefix(addr.BitLen())
		}
		if err != nil || network.Bits() == 0 || network.Addr().Is4In6() {
			errs = append(errs, fmt.Errorf("%.60q: expected an IP address or network of %s, such as 10.0.0.0/24",
				text, kind))
			continue
		}
		list = append(list, network.Masked())
	}
	return list, errors.Join(errs...)
}

// K2V configures the K2V endpoint. It shares the region, certificate and connection limits of S3.
type K2V struct {
	Listen       string // empty: disabled
	MaxValueSize Size
}

// K2VPort is the K2V port of a --dev store.
const K2VPort = "3904"

// Web configures static website hosting. It shares the connection limits of S3.
type Web struct {
	Listen  string // empty: disabled
	Domains []string
	TLSCert string
	TLSKey  string
	// HTTPListen is the address of a plain HTTP listener that redirects to Listen. Empty disables it.
	HTTPListen string
	// ReservedHosts lists additional host names under which no website is served. "*.DOMAIN" matches all
	// subdomains of DOMAIN.
	ReservedHosts []string
}

// TLS reports whether the website endpoint uses TLS.
func (w Web) TLS() bool { return w.TLSCert != "" }

// ACME is the value of a tls_cert setting that requests certificates from the CertAuthority instead of a
// file.
const ACME = "acme"

// CertAuthority configures the certificate authority that issues certificates through ACME.
type CertAuthority struct {
	Email     string
	Directory string
	CAFile    string // empty: the system's root certificates
	// MaxTenantNames limits the number of new bucket host names per week for which the cluster orders
	// certificates.
	MaxTenantNames int
}

// WebPort is the website port of a --dev store.
const WebPort = "3902"

// AdminPort is the conventional port of the admin API and the console.
const AdminPort = "3903"

// AdminAuto is the default of admin.listen. It selects a loopback address that is free.
const AdminAuto = "auto"

// Admin configures the TCP listener of the admin API. The Unix socket in the data directory is always
// available.
type Admin struct {
	Listen  string // TCP listen address, or AdminAuto; if empty, only the Unix socket is served
	URL     string // public URL of the console; empty: derived from Listen
	S3URL   string // public S3 URL that the console uses; empty: derived from S3.Listen
	TLSCert string
	TLSKey  string
	// MembersListen is the address of the listener for members, and MembersURL its public URL. It shares the
	// certificate and the connection limits of S3. Empty disables it.
	MembersListen string
	MembersURL    string
	// AllowHTTP allows the listener without TLS on a non-loopback address.
	AllowHTTP bool
	// AllowHTTPPasswords accepts passwords that a proxy has received without TLS.
	AllowHTTPPasswords bool
	// ObjectLockDelay is the waiting period before a token may add a node or reduce the replica count while a
	// bucket has object lock.
	ObjectLockDelay time.Duration
}

// TLS reports whether the admin API uses TLS.
func (a Admin) TLS() bool { return a.TLSCert != "" }

// Metadata tunes the metadata store.
type Metadata struct {
	Fsync         bool
	SnapshotEvery time.Duration // 0 disables snapshots
	Snapshots     int           // number of snapshots to keep; 0 disables snapshots
	DiskSnapshot  bool          // keep a daily snapshot on a block disk
}

// GC controls when the space of overwritten, deleted and abandoned data is freed.
type GC struct {
	// MaxRequestDuration is the maximum duration of a request.
	MaxRequestDuration time.Duration
}

// Dev has the settings that only a --dev store accepts.
type Dev struct {
	// LifecycleDay is the length of a day in lifecycle rules.
	LifecycleDay time.Duration
}

// Log configures the level and format of the log.
type Log struct {
	Level  string
	Format string
	// SlowRequest is the delay from which an S3 or K2V request is logged. 0 disables the slow-request log.
	SlowRequest time.Duration
}

// Syslog is the value of Audit.File that sends the audit log to syslog.
const Syslog = "syslog"

// Audit configures the audit log.
type Audit struct {
	File    string // empty: disabled
	MaxSize Size
	Keep    int
}

// PeersPort is the default port for traffic between nodes.
const PeersPort = "3901"

// DefaultDir is the default data directory.
const DefaultDir = "granary-data"

// SystemFile is the configuration file of a node that runs as a system service. The OS package creates it.
const SystemFile = "/etc/granary/granary.toml"

// FileName is the name of the configuration file inside a data directory.
const FileName = "granary.toml"

// Default returns the default configuration.
func Default() Config {
	return Config{
		Data:  Data{Dir: DefaultDir, Fsync: true, Compress: true},
		Peers: Peers{},
		S3: S3{
			Listen:         "127.0.0.1:3900",
			SignatureV2:    "links",
			MaxHeaderSize:  32 << 10,
			HeaderTimeout:  10 * time.Second,
			StallTimeout:   30 * time.Second,
			IdleTimeout:    2 * time.Minute,
			MaxConnections: 4096,
			MaxBuckets:     100,
		},
		K2V:      K2V{MaxValueSize: 1 << 20},
		ACME:     CertAuthority{Directory: "https://acme-v02.api.letsencrypt.org/directory", MaxTenantNames: 40},
		Web:      Web{Domains: []string{"web.localhost"}},
		Mail:     Mail{MaxMessageSize: 50 << 20, KeepDeleted: 7 * 24 * time.Hour},
		Admin:    Admin{Listen: AdminAuto, ObjectLockDelay: 24 * time.Hour},
		Metadata: Metadata{Fsync: true, SnapshotEvery: time.Hour, Snapshots: 3, DiskSnapshot: true},
		GC:       GC{MaxRequestDuration: 12 * time.Hour},
		Log:      Log{Level: "info", Format: "text", SlowRequest: 2 * time.Second},
		Audit:    Audit{MaxSize: 100 << 20, Keep: 10},
		Dev:      Dev{LifecycleDay: 24 * time.Hour},
	}
}
