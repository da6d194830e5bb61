package statusapi

import (
	"granary/core/api/admin/bucketapi"
	"granary/core/service/diagnosis"
	"granary/core/service/nodeinfo"
)

// StatusQuery selects the content of a Status.
type StatusQuery struct {
	// Brief omits the total usage, which requires a request to the replicas of every bucket, and adds the stop
	// check.
	Brief bool `query:"brief" json:"-"`
	// Probe is for requests that are repeated every few seconds, such as readiness probes. The other nodes are not
	// asked for their warnings, so only the most important of those appear.
	Probe bool `query:"probe" json:"-"`
}

// Status is the response of GET /v1/status: the state of the responding node and its cluster.
type Status struct {
	Version string `json:"version"`
	Dev     bool   `json:"dev,omitempty"`
	diagnosis.Report
	Node LocalNode  `json:"node"`
	S3   S3Endpoint `json:"s3"`
	K2V  string     `json:"k2v,omitempty"` // K2V endpoint URL; the region is the same as for S3
	// website URL, with BUCKET in place of the bucket name
	Web     string                  `json:"web,omitempty"`
	Mail    map[string]string       `json:"mail,omitempty"` // listen addresses, as in MailConfig.Listen
	Console nodeinfo.ConsoleOrigins `json:"console,omitzero"`
	Storage DiskUsage               `json:"storage"`
	// Stored is the total usage of all buckets. It is absent while S3 is not served, and with ?brief.
	Stored *TotalUsage `json:"stored,omitempty"`
	// PortCheck is set only in the response to a join.
	PortCheck *diagnosis.PortCheck `json:"port_check,omitempty"`
}

// LocalNode describes the responding node.
type LocalNode struct {
	ID            string  `json:"id"`
	Name          string  `json:"name,omitempty"`
	UptimeSeconds float64 `json:"uptime_seconds"`
	PeersListen   string  `json:"peers_listen,omitempty"`
	PeersAddress  string  `json:"peers_address,omitempty"`
	// PeersAddressIsDefault is set if that address is on loopback only because none has been configured.
	PeersAddressIsDefault bool `json:"peers_address_is_default,omitempty"`
}

// S3Endpoint describes the node's S3 endpoint.
type S3Endpoint struct {
	Endpoint string   `json:"endpoint"` // endpoint URL
	Region   string   `json:"region"`
	Domains  []string `json:"domains,omitempty"`
}

// DiskUsage is the disk usage of the responding node, in bytes.
type DiskUsage struct {
	MetadataBytes int64 `json:"metadata_bytes"`
	SnapshotBytes int64 `json:"snapshot_bytes"`
	// MetadataExceedsMemory is set if the metadata is on a hard disk, and too large for the page cache. That is not a
	// fault, but requests for small objects are slower.
	MetadataExceedsMemory bool `json:"metadata_exceeds_memory,omitempty"`
	// GarbageBytes is the size of the overwritten and deleted objects that have not been reclaimed yet, in
	// the buckets that this node stores.
	GarbageBytes int64           `json:"garbage_bytes"`
	DiskTotal    int64           `json:"disk_total_bytes"`
	DiskFree     int64           `json:"disk_free_bytes"`
	Error        string          `json:"error,omitempty"`
	Disks        []nodeinfo.Disk `json:"disks,omitempty"` // set only if there are several disks
	Encrypted    bool            `json:"encrypted"`       // whether data is encrypted at rest
	// Cipher is the cipher with which the node encrypts new data: "AES-256-GCM" or "ChaCha20-Poly1305". It is absent
	// without encryption at rest.
	Cipher string `json:"cipher,omitempty"`
}

// TotalUsage is the combined usage of all buckets.
type TotalUsage struct {
	Buckets int `json:"buckets"`
	*bucketapi.Usage
	Error string `json:"error,omitempty"` // why the usage is unknown
}
