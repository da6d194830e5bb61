package config

import (
	"errors"
	"fmt"
	"net/netip"
	"time"
)

// Config is the whole configuration of a node. Start from Default. The table in keys.go explains each key;
// the example file is printed from it.
type Config struct {
	Node     Node
	Data     Data
	Peers    Peers
	S3       S3
	K2V      K2V
	Web      Web
	Mail     Mail
	ACME     Authority
	Admin    Admin
	Metadata Metadata
	Reclaim  Reclaim
	Log      Log
	Audit    Audit
	Dev      Dev
	// Encryption is that of the data folder and the disks.
	Encryption Encryption
}

// Node is the name of the node, and the role that it offers to a cluster.
type Node struct {
	Name     string
	Zone     string
	Capacity Size // 0: the size of the disk minus the reserve
}

// Data says where data lies.
type Data struct {
	Folder string
	Blocks string // empty: blocks in Folder
	// Disks are several disks of the blocks, see ParseBlockDisk; empty: Blocks alone.
	Disks   []string
	Reserve Size // 0: as prod/diskfs chooses
	Fsync   bool
}

// Encryption is encryption at rest.
type Encryption struct {
	KeyFile string // empty: nothing is encrypted
}

// Peers says how nodes reach this one.
type Peers struct {
	Listen    string // empty: see PeerListen
	Advertise string // empty: the address it listens at
}

// S3 is the listener for clients and its limits.
type S3 struct {
	Listen         string
	Region         string
	Domains        []string
	SignatureV2    string
	TLSCert        string
	TLSKey         string
	PlainHTTP      bool     // allows S3, K2V and web beyond loopback without TLS
	TrustedProxies []string // see Proxies
	HeaderMax      Size
	HeaderTimeout  time.Duration
	StallTimeout   time.Duration
	IdleTimeout    time.Duration
	ConnectionsMax int
	// RequestRate and ByteRate are what one client may ask a second; 0: any number.
	RequestRate int
	ByteRate    Size
	BucketsMax  int // of one key; 0: any number
}

// TLS reports whether clients connect by TLS.
func (s S3) TLS() bool { return s.TLSCert != "" }

// Proxies returns the networks of TrustedProxies.
//
// Errors: what is neither an address nor a network; a network of all addresses.
func (s S3) Proxies() ([]netip.Prefix, error) { return networks(s.TrustedProxies, "proxies") }

// networks parses the addresses and networks of some kind of machines.
func networks(texts []string, kind string) (list []netip.Prefix, err error) {
	var errs []error
	for _, text := range texts {
		network, err := netip.ParsePrefix(text)
		if one, bad := netip.ParseAddr(text); bad == nil {
			network, err = one.Prefix(one.BitLen())
		}
		if err != nil || network.Bits() == 0 || network.Addr().Is4In6() {
			errs = append(errs, fmt.Errorf("%.60q: want an address or a network of %s, like 10.0.0.0/24",
				text, kind))
			continue
		}
		list = append(list, network.Masked())
	}
	return list, errors.Join(errs...)
}

// K2V is the listener for K2V clients. Its region, certificate and limits of connections are those of S3.
type K2V struct {
	Listen   string // empty: none
	ValueMax Size
}

// K2VPort is the port at which a --dev store serves K2V.
const K2VPort = "3904"

// Web is the listener for web sites. Its limits of connections are those of S3.
type Web struct {
	Listen  string // empty: none
	Domains []string
	TLSCert string
	TLSKey  string
	// HTTPListen accepts plain HTTP and redirects it to Listen. Empty: none.
	HTTPListen string
	// ReservedHosts are further names under which no site is served; "*.DOMAIN" is all names below DOMAIN.
	ReservedHosts []string
}

// TLS reports whether browsers connect by TLS.
func (w Web) TLS() bool { return w.TLSCert != "" }

// ACME in place of a certificate file means that the Authority issues the certificate.
const ACME = "acme"

// Authority issues certificates by ACME.
type Authority struct {
	Email     string
	Directory string
	Root      string // empty: the root certificates of the system
	// TenantNamesMax is for how many new host names of buckets the cluster orders certificates in a week.
	TenantNamesMax int
}

// WebPort is the port at which a --dev store serves web sites.
const WebPort = "3902"

// AdminPort is the usual port of the admin API and the console.
const AdminPort = "3903"

// Admin is the listener of the admin API beside the socket in the data folder.
type Admin struct {
	Listen  string // empty: only the socket
	URL     string // of the console, for browsers; empty: that of Listen
	S3URL   string // of S3, for the console; empty: that of S3.Listen
	TLSCert string
	TLSKey  string
	// ObjectLockDelay is how long a token waits to admit a machine or reduce copies under object lock.
	ObjectLockDelay time.Duration
}

// TLS reports whether the admin API is served by TLS.
func (a Admin) TLS() bool { return a.TLSCert != "" }

// Metadata tunes the metadata store.
type Metadata struct {
	Fsync         bool
	SnapshotEvery time.Duration // 0: no snapshots
	Snapshots     int           // how many are kept; 0: none are taken
}

// Reclaim says when the space of replaced, deleted and abandoned data is freed.
type Reclaim struct {
	// RequestMax is the longest time that a request may take.
	RequestMax time.Duration
}

// Dev has the settings that only a --dev store accepts.
type Dev struct {
	// LifecycleDay is the length of the days that lifecycle rules count.
	LifecycleDay time.Duration
}

// Log shapes the log.
type Log struct {
	Level  string
	Format string
}

// Syslog as the file of an Audit is the log of the system.
const Syslog = "syslog"

// Audit is the log of requests.
type Audit struct {
	File    string // empty: none
	SizeMax Size
	Keep    int
}

// PeersPort is the default port for peers.
const PeersPort = "3901"

// DefaultFolder is the default data folder.
const DefaultFolder = "granary-data"

// SystemFile configures the node that runs as a service of this machine. Packages create it.
const SystemFile = "/etc/granary/granary.toml"

// FileName is the name of the configuration file inside a data folder.
const FileName = "granary.toml"

// Default returns the default configuration.
func Default() Config {
	return Config{
		Data:  Data{Folder: DefaultFolder, Fsync: true},
		Peers: Peers{},
		S3: S3{
			Listen: "127.0.0.1:3900", Region: "us-east-1", SignatureV2: "links", HeaderMax: 32 << 10,
			HeaderTimeout: 10 * time.Second, StallTimeout: 30 * time.Second,
			IdleTimeout: 2 * time.Minute, ConnectionsMax: 4096, BucketsMax: 100,
		},
		K2V:      K2V{ValueMax: 1 << 20},
		ACME:     Authority{Directory: "https://acme-v02.api.letsencrypt.org/directory", TenantNamesMax: 40},
		Web:      Web{Domains: []string{"web.localhost"}},
		Mail:     Mail{MessageMax: 50 << 20, KeepDeleted: 7 * 24 * time.Hour},
		Admin:    Admin{ObjectLockDelay: 24 * time.Hour},
		Metadata: Metadata{Fsync: true, SnapshotEvery: time.Hour, Snapshots: 3},
		Reclaim:  Reclaim{RequestMax: 12 * time.Hour},
		Log:      Log{Level: "info", Format: "text"},
		Audit:    Audit{SizeMax: 100 << 20, Keep: 10},
		Dev:      Dev{LifecycleDay: 24 * time.Hour},
	}
}
