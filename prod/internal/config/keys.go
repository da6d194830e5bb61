package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"

	"granary/core/lib/phrase"
)

// keySpec describes a configuration key and the Config field that it sets.
type keySpec struct {
	name   string // section.key
	target any    // pointer to a Config field: *string, *bool, *int, *Size, *Rate, *time.Duration or *[]string
	doc    string // comment in the example file
}

// section returns the part of the key's name before the dot.
func (k keySpec) section() string { return k.name[:strings.IndexByte(k.name, '.')] }

// shortName returns the key's name without its section.
func (k keySpec) shortName() string { return k.name[strings.IndexByte(k.name, '.')+1:] }

// envName returns the name of the key's environment variable.
func (k keySpec) envName() string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(k.name, ".", "_"))
}

const envPrefix = "GRANARY_"

// sections lists the TOML tables with their comments, in the order of the example file.
var sections = []struct{ name, doc string }{
	{"node", "The name, zone and capacity of this node."},
	{"data", "The data directory and the block disks."},
	{"encryption", "Encryption at rest; see docs/how-to/encryption-at-rest.md."},
	{"peers", "Connections between nodes."},
	{"s3", "The S3 endpoint."},
	{"k2v", "The K2V endpoint. Region, certificate, timeouts and connection limits come from [s3]."},
	{"web", "Static website hosting; see docs/how-to/website.md. Timeouts and connection limits come from [s3]."},
	{"acme", "The ACME authority for automatic certificates; see docs/how-to/website.md."},
	{"admin", "The admin API. The CLI uses the socket admin.sock in the data directory, which is always enabled."},
	{"metadata", "The metadata store."},
	{"gc", "When the space of overwritten, deleted and abandoned data is freed."},
	{"jobs", "Background jobs; see docs/reference/jobs.md."},
	{"log", "The server log, written to standard error."},
	{"audit", "The audit log: one line of JSON for each client or admin request."},
	{"dev", "Settings for testing. Only granary server --dev accepts them."},
	{"mail", "The mail server; see docs/how-to/mail.md. Each listener has the connection limit of [s3]."},
}

// keySpecs returns the table of all keys, whose targets point into c.
func (c *Config) keySpecs() []keySpec {
	return append([]keySpec{
		{"node.name", &c.Node.Name,
			"Display name. Empty: the host name."},
		{"node.zone", &c.Node.Zone,
			"The zone of this node: its failure domain, such as a site, a rack or a provider.\nUsed by init and " +
				"join."},
		{"node.capacity", &c.Node.Capacity,
			"Storage capacity of this node, used by init and join: 500G, 1.5T, 2Ti.\n0: the disk size minus the " +
				"reserve."},

		{"data.dir", &c.Data.Dir,
			"The data directory. It holds the metadata, the node key, the admin socket and, by\ndefault, the " +
				"blocks. The first start creates it, accessible only to its owner."},
		{"data.block_dir", &c.Data.BlockDir,
			"Directory for the blocks, to store them on a separate disk."},
		{"data.disks", &c.Data.Disks,
			"Block directories on several disks, instead of data.block_dir. Blocks are spread in\nproportion to " +
				"disk size, or to an explicit capacity: \"/mnt/b=4T\". A disk with\n\"=0\" is drained " +
				"onto the others; see granary scrub status."},
		{"data.reserve", &c.Data.Reserve,
			"Free space reserved for metadata and deletions; blocks do not use it.\n0: 1 % of the disk, at " +
				"least 256Mi and at most 4Gi."},
		{"data.fsync", &c.Data.Fsync,
			"Sync each block to disk before acknowledging it. If false, a power failure can\nlose acknowledged " +
				"data."},
		{"data.compress", &c.Data.Compress,
			"Compress the blocks that clients upload through this node, with zstd. Existing blocks\nstay as they " +
				"are. Set the same value on all nodes."},

		{"encryption.key_file", &c.Encryption.KeyFile,
			"File with the master key, outside the data directory. Generate a key with granary\nconfig keygen. To " +
				"rotate, add the new key above the old ones and restart.\nEmpty: no encryption. " +
				"Encryption can be enabled only on an empty data directory."},

		{"peers.listen", &c.Peers.Listen,
			"Listen address for other nodes. Empty: 127.0.0.1:3901 or, if advertise is set,\nthe advertised " +
				"port on all interfaces."},
		{"peers.advertise", &c.Peers.Advertise,
			"Address (host:port) at which other nodes reach this one. Empty: the listen address."},
		{"peers.upload_limit", &c.Peers.UploadLimit,
			"Limit on the bulk data that this node sends to all other zones: \"8Mbit/s\", \"1MB/s\",\nor a " +
				"timetable in local time, such as \"08:00,5Mbit/s 23:00,off\"\n(see " +
				"docs/how-to/run-at-home.md). Empty: no limit."},
		{"peers.download_limit", &c.Peers.DownloadLimit,
			"Limit on the bulk data that this node receives from all other zones, in the same\nformat."},

		{"s3.listen", &c.S3.Listen,
			"Listen address for S3 clients."},
		{"s3.region", &c.S3.Region,
			"The region for which clients must sign requests. Empty: every region is accepted,\nand the node " +
				"reports us-east-1."},
		{"s3.domains", &c.S3.Domains,
			"Domains for virtual-hosted-style requests: with [\"s3.example.org\"], the " +
				"host\nphotos.s3.example.org addresses the bucket photos. Path style always works."},
		{"s3.cors_origins", &c.S3.CORSOrigins,
			"Origins whose web pages may use the buckets that have no CORS rules of their own,\nsuch as " +
				"[\"https://app.example.org\"], or [\"*\"] for all. Requests still need permission."},
		{"s3.signature_v2", &c.S3.SignatureV2,
			"Where the legacy Signature Version 2 is accepted. links: presigned URLs and POST\nforms, which " +
				"boto3 signs this way by default. all: every request. none: nowhere."},
		{"s3.tls_cert", &c.S3.TLSCert,
			"Certificate chain in PEM. Empty: plain HTTP, on loopback only. \"acme\": obtained from\n[acme] for " +
				"s3.domains, admin.s3_url and admin.members_url.\nA renewed file is reloaded without a restart."},
		{"s3.tls_key", &c.S3.TLSKey,
			"Private key of the certificate, in PEM. It must not be world-readable."},
		{"s3.allow_http", &c.S3.AllowHTTP,
			"Allow S3, K2V and websites without TLS on non-loopback addresses. Anyone on the\nnetwork path can " +
				"then read the data."},
		{"s3.trusted_proxies", &c.S3.TrustedProxies,
			"Addresses or networks of reverse proxies in front of any endpoint. They may use\nplain HTTP, and " +
				"are trusted to report the client's address through\nX-Forwarded-For and " +
				"X-Forwarded-Proto, or through the PROXY protocol."},
		{"s3.max_header_size", &c.S3.MaxHeaderSize,
			"Maximum size of a request's headers."},
		{"s3.header_timeout", &c.S3.HeaderTimeout,
			"Timeout for receiving a request's headers."},
		{"s3.stall_timeout", &c.S3.StallTimeout,
			"In this time, an upload must send some data, and a download must average 128 KiB."},
		{"s3.idle_timeout", &c.S3.IdleTimeout,
			"How long an idle connection stays open between requests."},
		{"s3.max_connections", &c.S3.MaxConnections,
			"Maximum number of concurrent client connections. One address can use at most three\nquarters of " +
				"them. At the limit, idle connections are closed."},
		{"s3.request_rate", &c.S3.RequestRate,
			"Requests per second for each access key, presigned URL and address, summed over\nall endpoints. " +
				"Excess requests wait up to 5s, or get SlowDown. 0: no limit."},
		{"s3.byte_rate", &c.S3.ByteRate,
			"Bytes per second that each client may send and receive. 0: no limit."},
		{"s3.max_buckets", &c.S3.MaxBuckets,
			"Maximum number of buckets that an access key may create through S3. 0: no limit."},

		{"k2v.listen", &c.K2V.Listen,
			"Listen address for K2V clients. Empty: disabled (127.0.0.1:3904 with --dev)."},
		{"k2v.max_value_size", &c.K2V.MaxValueSize,
			"Maximum size of a value. With n replicas, the concurrent values that one replica\nwrites to an " +
				"item are limited to 3.5Mi / n in total: 1.1Mi with 3 replicas."},

		{"web.listen", &c.Web.Listen,
			"Listen address for websites. Empty: disabled (127.0.0.1:3902 with --dev)."},
		{"web.domains", &c.Web.Domains,
			"Parent domains of the websites: with [\"web.example.org\"], the host\nblog.web.example.org serves " +
				"the bucket blog. Any other host serves the bucket\nwith the same name as the host."},
		{"web.reserved_hosts", &c.Web.ReservedHosts,
			"Host names under which no bucket is served, such as \"www.example.org\" or\n\"*.example.org\". " +
				"Host names used elsewhere in this file are always reserved."},
		{"web.tls_cert", &c.Web.TLSCert,
			"Certificate chain in PEM. Empty: plain HTTP, see s3.allow_http. \"acme\": obtained\nfrom [acme]."},
		{"web.tls_key", &c.Web.TLSKey,
			"Private key of the certificate, in PEM."},
		{"web.http_listen", &c.Web.HTTPListen,
			"Listen address for plain HTTP, which is redirected to HTTPS. Empty: disabled."},

		{"acme.email", &c.ACME.Email,
			"Contact address for the certificate authority. Setting it accepts the authority's\nterms of service."},
		{"acme.directory", &c.ACME.Directory,
			"ACME directory URL of Let's Encrypt or of your own certificate authority."},
		{"acme.ca_file", &c.ACME.CAFile,
			"Root certificates of your own certificate authority, in PEM. Empty: the system roots."},
		{"acme.max_tenant_names", &c.ACME.MaxTenantNames,
			"Maximum number of new bucket host names that get certificates per week. One access\nkey can use " +
				"half. Keep it below the authority's rate limit, so that certificates\nfor your own host " +
				"names can still be issued."},

		{"admin.listen", &c.Admin.Listen,
			"Listen address for the console, the admin API, /livez, /readyz and /metrics.\n\"auto\": 127.0.0.1:3903, " +
				"or a free port if that is in use or S3 has an unusual port.\nEmpty: Unix socket only. A " +
				"non-loopback address requires a certificate,\ns3.trusted_proxies or allow_http. API clients need a " +
				"token: see granary token create."},
		{"admin.console_url", &c.Admin.URL,
			"Public URL of the console, such as \"https://paris.example.org:3903\". Empty: derived\nfrom " +
				"admin.listen."},
		{"admin.s3_url", &c.Admin.S3URL,
			"URL at which the console reaches this node's S3 endpoint from the browser.\nEmpty: derived from " +
				"s3.listen."},
		{"admin.members_listen", &c.Admin.MembersListen,
			"Listen address for the pages of members, without any administration. It can face\nthe Internet, and has " +
				"the certificate and limits of [s3]. Empty: disabled."},
		{"admin.members_url", &c.Admin.MembersURL,
			"Public URL of members_listen, such as \"https://files.example.org\". Invitations use it."},
		{"admin.tls_cert", &c.Admin.TLSCert,
			"Certificate chain in PEM for admin.listen. \"acme\": obtained from [acme] for\nconsole_url."},
		{"admin.tls_key", &c.Admin.TLSKey,
			"Private key of the certificate, in PEM."},
		{"admin.allow_http", &c.Admin.AllowHTTP,
			"Allow plain HTTP on a non-loopback address, such as a container's port that is\npublished on loopback " +
				"only. Anyone on the network path can read tokens and secrets."},
		{"admin.allow_http_passwords", &c.Admin.AllowHTTPPasswords,
			"Accept passwords and invitations from other machines over plain HTTP.\nUse it only on a network " +
				"that you trust, such as a VPN."},
		{"admin.object_lock_delay", &c.Admin.ObjectLockDelay,
			"While any bucket has object lock, a token must wait this long before it can add a\nnode or reduce " +
				"the replica count. Requests through the Unix socket are not\ndelayed. Use the same value " +
				"on all nodes."},

		{"metadata.fsync", &c.Metadata.Fsync,
			"Sync each commit to disk before acknowledging it. If false, a power failure can\nlose acknowledged " +
				"writes, or all of the node's metadata."},
		{"metadata.snapshot_every", &c.Metadata.SnapshotEvery,
			"Interval between snapshots of the metadata store. They are kept in the data\ndirectory for granary " +
				"snapshot restore. An unchanged store is skipped, and one above\n64 MiB is copied at most every 6h. " +
				"0s: no periodic snapshots."},
		{"metadata.snapshots", &c.Metadata.Snapshots,
			"Number of snapshots to keep. Each is at most as large as the metadata store.\n" +
				"0: no snapshots in the data directory."},
		{"metadata.disk_snapshot", &c.Metadata.DiskSnapshot,
			"Keep a daily snapshot of the metadata on a block disk, if one is on another\ndevice. That disk then " +
				"holds the node's secrets. false: delete the snapshot."},

		{"gc.max_request_duration", &c.GC.MaxRequestDuration,
			"Maximum duration of an upload or download. Overwritten and deleted data is kept\nfor two to three " +
				"times as long, because a request may still be reading it."},

		{"jobs.speed_limits", &c.Jobs.Speeds,
			"Speed limits that replace the defaults, in bytes per second, such as\n[\"resync=200M\", " +
				"\"scrub=50M\"]. \"resync=0\" or \"resync=unlimited\" removes a limit."},
		{"jobs.pause_lifecycle", &c.Jobs.PauseLifecycle,
			"Start with lifecycle rules paused on this node, for example after restoring a\ndisk image."},

		{"log.level", &c.Log.Level,
			"debug, info, warn or error."},
		{"log.format", &c.Log.Format,
			"text or json."},
		{"log.slow_request", &c.Log.SlowRequest,
			"Log the cause of each S3 or K2V request that stalls for this long, or takes this\nmuch longer than " +
				"its body needs at 1 MiB/s. Long polls do not count. 0s: disabled."},

		{"audit.file", &c.Audit.File,
			"Destination of the audit log: a file path, or syslog. Empty: disabled."},
		{"audit.max_size", &c.Audit.MaxSize,
			"Size at which the file is rotated. Rotated files have a timestamp in their name."},
		{"audit.keep", &c.Audit.Keep,
			"Number of rotated files to keep. 0: all."},

		{"dev.lifecycle_day", &c.Dev.LifecycleDay,
			"Length of a day in lifecycle rules, in whole seconds. Shorten it to watch objects\nexpire. " +
				"Multipart uploads are aborted 7 such days after their last part."},
	}, c.Mail.keySpecs()...)
}

// setFromText parses the value of an environment variable or flag and assigns it to the key's field.
func (k keySpec) setFromText(text string) error {
	switch t := k.target.(type) {
	case *string:
		*t = text
	case *bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%.40q: expected true or false", text)
		}
		*t = b
	case *int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%.40q: expected an integer", text)
		}
		*t = n
	case *Size:
		size, err := ParseSize(text)
		if err != nil {
			return err
		}
		*t = size
	case *Rate:
		rate, err := ParseRate(text)
		if err != nil {
			return err
		}
		*t = Rate(rate)
	case *time.Duration:
		d, err := phrase.ParseDuration(text)
		if err != nil {
			return err
		}
		*t = d
	case *[]string:
		if strings.HasPrefix(text, "[") { // TOML array syntax
			var list map[string]any
			if err := toml.Unmarshal([]byte("list = "+text), &list); err != nil {
				return fmt.Errorf("%.40q: expected a list such as a,b or [\"a\", \"b\"]", text)
			}
			return k.setFromTOML(list["list"])
		}
		*t = nil
		for _, item := range strings.Split(text, ",") {
			item = strings.TrimSpace(item)
			if item != "" {
				*t = append(*t, item)
			}
		}
	}
	return nil
}

// setFromTOML assigns a decoded TOML value to the key's field.
func (k keySpec) setFromTOML(value any) error {
	switch t := k.target.(type) {
	case *bool:
		b, ok := value.(bool)
		if !ok {
			return fmt.Errorf("%s: expected true or false", describeValue(value))
		}
		*t = b
	case *int:
		n, ok := value.(int64)
		if !ok {
			return fmt.Errorf("%s: expected an integer", describeValue(value))
		}
		*t = int(n)
	case *[]string:
		list, ok := value.([]any)
		if !ok {
			return fmt.Errorf("%s: expected a list of strings", describeValue(value))
		}
		*t = nil
		for _, item := range list {
			s, ok := item.(string)
			if !ok {
				return fmt.Errorf("%s in a list of strings", describeValue(item))
			}
			*t = append(*t, s)
		}
	case *Size, *Rate:
		if n, ok := value.(int64); ok {
			value = strconv.FormatInt(n, 10)
		}
		return k.setFromTOMLString(value, `a quoted size such as "500G"`)
	default:
		return k.setFromTOMLString(value, "a quoted string")
	}
	return nil
}

func (k keySpec) setFromTOMLString(value any, want string) error {
	s, ok := value.(string)
	if !ok {
		return fmt.Errorf("%s: expected %s", describeValue(value), want)
	}
	return k.setFromText(s)
}

func describeValue(value any) string {
	switch v := value.(type) {
	case string:
		return fmt.Sprintf("%.40q", v)
	case map[string]any:
		return "a table"
	case []any:
		return "a list"
	}
	return fmt.Sprintf("%.40s", fmt.Sprint(value))
}

// formatTOML returns the key's current value in TOML syntax.
func (k keySpec) formatTOML() string {
	switch t := k.target.(type) {
	case *string:
		return quoteTOML(*t)
	case *Size:
		return quoteTOML(t.String())
	case *Rate:
		return quoteTOML(Size(*t).String())
	case *time.Duration:
		return quoteTOML(shortDuration(*t))
	case *[]string:
		items := phrase.FormatEach(*t, quoteTOML)
		return "[" + strings.Join(items, ", ") + "]"
	case *bool:
		return strconv.FormatBool(*t)
	case *int:
		return strconv.Itoa(*t)
	}
	return ""
}

// shortDuration formats a duration without trailing zero units: 2m instead of 2m0s.
func shortDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// quoteTOML returns s as a TOML basic string.
func quoteTOML(s string) string {
	var b strings.Builder
	b.WriteByte('"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b.WriteByte('\\')
			b.WriteRune(r)
		case r < 0x20 || r == 0x7f:
			fmt.Fprintf(&b, `\u%04X`, r)
		default:
			b.WriteRune(r)
		}
	}
	b.WriteByte('"')
	return b.String()
}
