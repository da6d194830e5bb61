package nodeinfo

import (
	"time"

	"granary/core/service/health"
)

// ConsoleOrigins holds the origins at which browsers reach a node's web console and S3 endpoint.
type ConsoleOrigins struct {
	URL string `json:"url"`
	S3  string `json:"s3_url"`
	// Members is the origin of the listener for members. It is absent if there is none.
	Members string `json:"members_url,omitempty"`
}

// Certificate describes a TLS certificate that a node presents to clients.
type Certificate struct {
	Name                string // the path of its file or, with ACME, its host name
	ACME                bool
	NotBefore, NotAfter time.Time // of the certificate in the chain that expires first
	IsIntermediate      bool      // that one is not the server's own
	LoadError           string    // why the present files are not in use, or empty
}

// Process describes the process that hosts a node: its version, listeners, settings and disks.
type Process struct {
	Version string
	// Dev is set for a store created with --dev: a single node for evaluation that is never part of a
	// cluster.
	Dev    bool
	Name   string
	Uptime time.Duration

	S3Listen string // bound address, host:port
	S3TLS    bool
	// S3Plain is set if clients on other machines may connect without TLS.
	S3Plain   bool
	K2VListen string // bound address, with the same TLS settings as S3; empty if disabled
	K2VPlain  bool
	Web       string // website URL, with BUCKET in place of the bucket name; empty if disabled
	Mail      MailConfig
	S3Region  string
	S3Domains []string

	// Certificates lists the TLS certificates from files, and those from ACME whose renewal has not succeeded.
	Certificates []Certificate

	PeersListen    string
	PeersAdvertise string
	// LacksPeersAddress is set if the configuration has no address for other nodes.
	LacksPeersAddress bool

	MetadataFsync bool
	BlocksFsync   bool
	Encrypted     bool   // whether the node encrypts data at rest
	Cipher        string // the cipher of the data that it writes; empty without encryption
	MetadataBytes int64  // size of the metadata store
	SnapshotBytes int64  // size of the metadata snapshots
	DiskTotal     int64
	DiskFree      int64
	DiskError     string // why the free space is unknown
	MetadataFull  string // why the metadata store rejects small objects and K2V items; empty if it accepts them
	// MetadataExceedsMemory is set if the metadata is on a hard disk, and too large for the page cache.
	MetadataExceedsMemory bool
	// SnapshotsStarved is set if the newest metadata snapshot was deleted or skipped for lack of space.
	SnapshotsStarved bool
	// Warnings describes other problems with the node's files.
	Warnings health.Warnings

	// MetadataFaults is the number of faults that the node's last check of its metadata store found.
	MetadataFaults int64

	// DataDir is the absolute path of the data directory, and BlockDir that of the data disk if there is only one.
	DataDir  string
	BlockDir string
	// DiskCapacity is the size of the writable data disks without the reserve, in bytes.
	DiskCapacity uint64
	// Disks lists the data disks if there are several, and is empty for a single disk.
	Disks []Disk
	// DiskFaults lists the faults of the data directory and of the data disks.
	DiskFaults []DiskFault
	// NoWritableDisk is set if every data disk is offline or read-only, or fails its writes.
	NoWritableDisk bool
	// IdentifyFileSystems returns an ID for each file system with the node's data. It may access the disks, and is nil
	// in a simulation.
	IdentifyFileSystems func() []string
	// MeasureFileSystems describes those file systems, beginning with that of the data directory. It does not wait long
	// for a disk, and is nil in a simulation.
	MeasureFileSystems func() []FileSystem

	// LifecycleDay is the length of a day in lifecycle rules. Zero means a calendar day.
	LifecycleDay time.Duration

	// Zone and Capacity are the defaults used when the node creates or joins a cluster.
	Zone     string
	Capacity uint64
}

// MailConfig describes the configuration of a node's mail server.
type MailConfig struct {
	Host string `json:"host"`
	// Listen maps each protocol (imap, imaps, lmtp, submission, submissions) to its listen address.
	Listen             map[string]string `json:"listen,omitempty"`
	MessageMax         int64             `json:"max_message_bytes"`
	KeepDeletedSeconds int64             `json:"keep_deleted_seconds"`
}
