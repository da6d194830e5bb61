package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"
)

// key describes a configuration key and the Config field that it sets.
type key struct {
	name   string // section.key
	target any    // pointer to a Config field: *string, *bool, *int, *Size, *time.Duration or *[]string
	doc    string // comment in the example file
}

// section returns the part of the key's name before the dot.
func (k key) section() string { return k.name[:strings.IndexByte(k.name, '.')] }

// shortName returns the key's name without its section.
func (k key) shortName() string { return k.name[strings.IndexByte(k.name, '.')+1:] }

// envName returns the name of the key's environment variable.
func (k key) envName() string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(k.name, ".", "_"))
}

const envPrefix = "GRANARY_"

// sections lists the TOML tables with their comments, in the order of the example file.
var sections = []struct{ name, doc string }{
	{"node", "This node, as it presents itself to a cluster."},
	{"data", "Where data lies."},
	{"encryption", "Encryption at rest; see docs/how-to/encryption-at-rest.md."},
	{"peers", "How the other nodes reach this one."},
	{"s3", "The S3 endpoint."},
	{"k2v", "The K2V endpoint. Region, certificate, timeouts and connections are those of [s3]."},
	{"web", "Static website hosting; see docs/how-to/website.md. Timeouts and connection limits come from [s3]."},
	{"acme", "The ACME authority for automatic certificates; see docs/how-to/website.md."},
	{"admin", "The admin API. The CLI uses the socket admin.sock in the data folder, which is always there."},
	{"metadata", "The metadata store."},
	{"reclaim", "When the space of replaced, deleted and abandoned data is freed."},
	{"log", "The log, on standard error."},
	{"audit", "A line of JSON about each request of a client or an operator."},
	{"dev", "Settings for tests, which only granary server --dev accepts."},
	{"mail", "The mail server; see docs/how-to/mail.md. Each listener has the connection limit of [s3]."},
}

// keys returns the table of all keys, whose targets point into c.
func (c *Config) keys() []key {
	return append([]key{
		{"node.name", &c.Node.Name,
			"Display name. Empty: the host name."},
		{"node.zone", &c.Node.Zone,
			"The failure domain of this node: a site, a room, a provider.\n" +
				"Used by init and join."},
		{"node.capacity", &c.Node.Capacity,
			"Bytes that this node offers, used by init and join: 500G, 1.5T, 2Ti.\n" +
				"0: the size of the disk minus the reserve."},

		{"data.folder", &c.Data.Folder,
			"Folder of the metadata, the node's key, the admin socket and, by default, the\n" +
				"blocks. The first start creates it, for its owner only."},
		{"data.blocks", &c.Data.Blocks,
			"Folder of the blocks, if they are to lie on another disk."},
		{"data.disks", &c.Data.Disks,
			"Folders of the blocks on several disks, in place of data.blocks. Each gets\n" +
				"a share by its size, or by a given one: \"/mnt/b=4T\". A disk with \"=0\" is\n" +
				"emptied onto the others; see granary scrub status."},
		{"data.reserve", &c.Data.Reserve,
			"Free space that blocks leave for metadata and deletions.\n" +
				"0: 1 % of the disk, at least 256Mi and at most 4Gi."},
		{"data.fsync", &c.Data.Fsync,
			"Wait for the disk before a block counts as written. False may lose\n" +
				"acknowledged data when power fails."},

		{"encryption.key_file", &c.Encryption.KeyFile,
			"File with the key, outside the data folder, as granary config key\n" +
				"prints it. Above older keys, a new one replaces them at the next start.\n" +
				"Empty: nothing is encrypted. Only an empty data folder can get a key."},

		{"peers.listen", &c.Peers.Listen,
			"Address for other nodes. Empty: 127.0.0.1:3901, or, if advertise is set,\n" +
				"its port on every interface."},
		{"peers.advertise", &c.Peers.Advertise,
			"Address that other nodes dial, host:port. Empty: the one listened at."},

		{"s3.listen", &c.S3.Listen,
			"Address for S3 clients."},
		{"s3.region", &c.S3.Region,
			"The region that clients sign for."},
		{"s3.domains", &c.S3.Domains,
			"Domains for virtual-host style: with [\"s3.example.org\"], the host\n" +
				"photos.s3.example.org is the bucket photos. Path style always works."},
		{"s3.signature_v2", &c.S3.SignatureV2,
			"Requests that may use the old Signature Version 2. links: presigned URLs and\n" +
				"forms, as boto3 makes them by default. all: every request. none: nothing."},
		{"s3.tls_cert", &c.S3.TLSCert,
			"Certificate chain in PEM. Empty: plain HTTP, on loopback. \"acme\": from [acme], for\n" +
				"s3.domains. A renewed file is used without a restart."},
		{"s3.tls_key", &c.S3.TLSKey,
			"Private key of the certificate, in PEM. Others must not be able to read it."},
		{"s3.plain_http", &c.S3.PlainHTTP,
			"Serve S3, K2V and web sites without a certificate beyond loopback, too. Everybody\n" +
				"on the way can then read the data."},
		{"s3.trusted_proxies", &c.S3.TrustedProxies,
			"Addresses or networks of proxies in front of any endpoint. They may connect by\n" +
				"plain HTTP, and are believed when they say whom a request is from: by\n" +
				"X-Forwarded-For and X-Forwarded-Proto, or by the PROXY protocol."},
		{"s3.header_max", &c.S3.HeaderMax,
			"Maximum size of a request's headers."},
		{"s3.header_timeout", &c.S3.HeaderTimeout,
			"Time for a request's headers to arrive."},
		{"s3.stall_timeout", &c.S3.StallTimeout,
			"Time after which a client that neither sends nor takes data is disconnected."},
		{"s3.idle_timeout", &c.S3.IdleTimeout,
			"Time that a connection is kept open between requests."},
		{"s3.connections_max", &c.S3.ConnectionsMax,
			"Connections of clients at a time. One address gets at most three quarters. When\n" +
				"there are more, idle ones are closed."},
		{"s3.request_rate", &c.S3.RequestRate,
			"Requests a second of one client: of an access key, of a presigned URL and of an\n" +
				"address each, at all endpoints together. More get SlowDown. 0: no limit."},
		{"s3.byte_rate", &c.S3.ByteRate,
			"Bytes a second that one client may send and receive. 0: no limit."},
		{"s3.buckets_max", &c.S3.BucketsMax,
			"Buckets that a key may create by S3. 0: no limit."},

		{"k2v.listen", &c.K2V.Listen,
			"Address for K2V clients. Empty: none; 127.0.0.1:3904 with --dev."},
		{"k2v.value_max", &c.K2V.ValueMax,
			"Maximum size of a value. The concurrent values that one of n replicas wrote into\n" +
				"an item may take 3.5Mi / n together, so at most 1.1Mi fit with 3 replicas."},

		{"web.listen", &c.Web.Listen,
			"Address for browsers. Empty: none; 127.0.0.1:3902 with --dev."},
		{"web.domains", &c.Web.Domains,
			"Parent domains of the sites: with [\"web.example.org\"], the host\n" +
				"blog.web.example.org is the bucket blog. Any other host is the bucket of its\n" +
				"own name."},
		{"web.reserved_hosts", &c.Web.ReservedHosts,
			"Your own host names, under which no bucket is served, such as \"www.example.org\"\n" +
				"or \"*.example.org\". The names in this configuration are always reserved."},
		{"web.tls_cert", &c.Web.TLSCert,
			"Certificate chain in PEM. Empty: plain HTTP, see s3.plain_http. \"acme\": from [acme]."},
		{"web.tls_key", &c.Web.TLSKey,
			"Private key of the certificate, in PEM."},
		{"web.http_listen", &c.Web.HTTPListen,
			"Address for plain HTTP, which is redirected to https. Empty: none."},

		{"acme.email", &c.ACME.Email,
			"Address to which the authority reports problems. Setting it accepts its terms."},
		{"acme.directory", &c.ACME.Directory,
			"The authority's directory: Let's Encrypt's, or that of your own authority."},
		{"acme.root", &c.ACME.Root,
			"Root certificates of your own authority, in PEM. Empty: the system's."},
		{"acme.tenant_names_max", &c.ACME.TenantNamesMax,
			"New host names of buckets that get certificates in a week, half of them for one\n" +
				"access key. Keep it below the authority's limit, so that your own names have room."},

		{"admin.listen", &c.Admin.Listen,
			"Address of the console and the admin API, also for /livez, /readyz and /metrics.\n" +
				"Empty: only the socket. Beyond loopback it needs a certificate. Programs need\n" +
				"a token: granary token create."},
		{"admin.console_url", &c.Admin.URL,
			"Where browsers reach the console: \"https://paris.example.org:3903\". Empty: at\nadmin.listen."},
		{"admin.s3_url", &c.Admin.S3URL,
			"Where these browsers reach S3 of this node. Empty: at s3.listen."},
		{"admin.tls_cert", &c.Admin.TLSCert,
			"Certificate chain in PEM."},
		{"admin.tls_key", &c.Admin.TLSKey,
			"Private key of the certificate, in PEM."},
		{"admin.object_lock_delay", &c.Admin.ObjectLockDelay,
			"While a bucket has object lock, how long a token waits before it can admit a\n" +
				"machine or reduce copies. The socket never waits. Use one value on all nodes."},

		{"metadata.fsync", &c.Metadata.Fsync,
			"Wait for the disk before a commit counts. False may lose acknowledged\n" +
				"writes, or all metadata of the node, when power fails."},
		{"metadata.snapshot_every", &c.Metadata.SnapshotEvery,
			"How often a copy of the metadata store is put into the data folder, for\n" +
				"granary restore. 0s: never."},
		{"metadata.snapshots", &c.Metadata.Snapshots,
			"How many copies are kept. Each takes as much space as the store.\n" +
				"0: none are taken."},

		{"reclaim.request_max", &c.Reclaim.RequestMax,
			"Longest time that one upload or download may take. What was replaced or\n" +
				"deleted stays for two to three times as long, since somebody may read it."},

		{"log.level", &c.Log.Level,
			"debug, info, warn or error."},
		{"log.format", &c.Log.Format,
			"text or json."},

		{"audit.file", &c.Audit.File,
			"Where the lines go: a file, or syslog. Empty: nowhere."},
		{"audit.size_max", &c.Audit.SizeMax,
			"Size at which the file gets the time into its name, and a new one begins."},
		{"audit.keep", &c.Audit.Keep,
			"How many of the older files are kept. 0: all."},

		{"dev.lifecycle_day", &c.Dev.LifecycleDay,
			"Length of a day in lifecycle rules, in whole seconds. Shorten it to watch\n" +
				"objects expire. Uploads are aborted 7 such days after their last part."},
	}, c.Mail.keys()...)
}

// setText parses the value of an environment variable or flag and assigns it to the key's field.
func (k key) setText(text string) error {
	switch t := k.target.(type) {
	case *string:
		*t = text
	case *bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%.40q: want true or false", text)
		}
		*t = b
	case *int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%.40q: want a whole number", text)
		}
		*t = n
	case *Size:
		size, err := ParseSize(text)
		if err != nil {
			return err
		}
		*t = size
	case *time.Duration:
		d, err := time.ParseDuration(text)
		if err != nil {
			return fmt.Errorf("%.40q: want a time like 30s or 2m", text)
		}
		*t = d
	case *[]string:
		if strings.HasPrefix(text, "[") { // TOML array syntax
			var list map[string]any
			if err := toml.Unmarshal([]byte("list = "+text), &list); err != nil {
				return fmt.Errorf("%.40q: want a list like a,b or [\"a\", \"b\"]", text)
			}
			return k.setTOML(list["list"])
		}
		*t = nil
		for _, item := range strings.Split(text, ",") {
			if item = strings.TrimSpace(item); item != "" {
				*t = append(*t, item)
			}
		}
	}
	return nil
}

// setTOML assigns a decoded TOML value to the key's field.
func (k key) setTOML(value any) error {
	switch t := k.target.(type) {
	case *bool:
		b, ok := value.(bool)
		if !ok {
			return fmt.Errorf("%s: want true or false", describeValue(value))
		}
		*t = b
	case *int:
		n, ok := value.(int64)
		if !ok {
			return fmt.Errorf("%s: want a whole number", describeValue(value))
		}
		*t = int(n)
	case *[]string:
		list, ok := value.([]any)
		if !ok {
			return fmt.Errorf("%s: want a list of texts", describeValue(value))
		}
		*t = nil
		for _, item := range list {
			s, ok := item.(string)
			if !ok {
				return fmt.Errorf("%s in a list of texts", describeValue(item))
			}
			*t = append(*t, s)
		}
	case *Size:
		if n, ok := value.(int64); ok {
			value = strconv.FormatInt(n, 10)
		}
		return k.setQuoted(value, `a size in quotes, like "500G"`)
	default:
		return k.setQuoted(value, "a text in quotes")
	}
	return nil
}

func (k key) setQuoted(value any, want string) error {
	s, ok := value.(string)
	if !ok {
		return fmt.Errorf("%s: want %s", describeValue(value), want)
	}
	return k.setText(s)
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
func (k key) formatTOML() string {
	switch t := k.target.(type) {
	case *string:
		return quoteTOML(*t)
	case *Size:
		return quoteTOML(t.String())
	case *time.Duration:
		return quoteTOML(shortDuration(*t))
	case *[]string:
		items := make([]string, len(*t))
		for i, item := range *t {
			items[i] = quoteTOML(item)
		}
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
