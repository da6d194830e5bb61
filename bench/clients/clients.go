//go:build linux

package clients

// client is an external S3 client program that runs the file scenario.
type client struct {
	name    string
	kind    string   // argument for the install script
	command []string // command line, to which the step and its arguments are appended; $CACHE and $SOURCE are expanded
	setting string   // documentation of the settings that point the client at the store
}

const byEnvironment = "`AWS_ENDPOINT_URL`"

// clients lists the programs that run the file scenario, in execution order.
var clients = []client{
	shellClient("aws", "tools", byEnvironment),
	shellClient("s3cmd", "tools", "`host_base` and `host_bucket`, both the address"),
	shellClient("rclone", "go", "`provider = Other`, `endpoint`"),
	shellClient("restic", "go", "`s3:http://ADDRESS/BUCKET`"),
	shellClient("s3fs-fuse", "debian", "`url`, `use_path_request_style`"),
	pythonClient("s3fs", byEnvironment),
	pythonClient("pandas", byEnvironment),
	pythonClient("obstore", byEnvironment),
	pythonClient("polars", byEnvironment),
	pythonClient("zarr", byEnvironment+", with s3fs"),
	pythonClient("pyarrow", "`endpoint_override`"),
	pythonClient("pyiceberg", "`s3.endpoint`"),
	{"sdk-js", "node", []string{"node", "$CACHE/node/main.mjs", "sdk"}, byEnvironment + ", `forcePathStyle`"},
	{"browser", "node", []string{"node", "$CACHE/node/main.mjs", "browser"}, "presigned URLs, CORS rules"},
	{"form", "node", []string{"node", "$CACHE/node/main.mjs", "form"}, "presigned forms, CORS rules"},
	{"sdk-java", "java", []string{"java", "-cp", "$CACHE/java/classes:$CACHE/java/dependency/*", "Client"},
		byEnvironment + ", `forcePathStyle`"},
	{"sdk-rust", "rust", []string{"$CACHE/rust/debug/client"}, byEnvironment + ", `force_path_style`"},
}

// races lists the libraries whose concurrent writers are tested against each other.
var races = []race{
	pythonRace("boto3", byEnvironment),
	pythonRace("deltalake", byEnvironment+", `AWS_ALLOW_HTTP=true`"),
	pythonRace("pylance", byEnvironment+", `AWS_ALLOW_HTTP=true`"),
	pythonRace("pyiceberg", "`s3.endpoint`"),
}

// vaults lists the backup clients that are tested against an attacker with their access key.
var vaults = []vault{
	{client: asVault(shellClient("restic", "go", "`s3:http://ADDRESS/BUCKET`"))},
	{client: asVault(shellClient("rclone", "go", "`provider = Other`, `endpoint`"))},
	{client: asVault(pythonClient("veeam", byEnvironment)), setsRetention: true},
}

// mailClients lists the IMAP clients that are compared on granary and Dovecot.
var mailClients = []mailClient{
	{"mbsync", "mail", "`SSLType STARTTLS`, `Sync All`, `Expunge Both`, `CopyArrivalDate yes`",
		[]string{"seed", "look", "change", "meddle", "resync", "failover", "pull", "state"}},
	{"offlineimap3", "mail", "no TLS, `maxconnections = 3`, `idlefolders`", defaultMailSteps},
	{"mutt", "mail", "`imap_idle`, `imap_qresync`, `imap_deflate`, `header_cache`", defaultMailSteps},
	{"aerc", "mail", "`source = imap://`", defaultMailSteps},
	{"curl", "mail", "`--ssl-reqd`",
		[]string{"seed", "look", "change", "meddle", "resync", "outage", "state"}},
	{"imaplib", "mail", "`starttls`, `AUTHENTICATE PLAIN`", defaultMailSteps},
	{"imapclient", "imapclient", "`starttls`, `CONDSTORE`", defaultMailSteps},
	{"go-imap", "go-imap", "`DialStartTLS`, `IMAP4rev2` if offered, `CONDSTORE`, pipelining", defaultMailSteps},
	{"imapflow", "imapflow", "`doSTARTTLS`, `qresync`, `COMPRESS`", defaultMailSteps},
	{"transcript", "mail", "commands as they are on the wire", []string{"seed", "login", "mailboxes",
		"fetch", "search", "store", "append", "modseq", "sessions", "state", "syntax"}},
}

// defaultMailSteps is the step sequence that most mail clients run.
var defaultMailSteps = []string{"seed", "look", "change", "meddle", "resync", "idle", "state"}

func asVault(c client) client {
	c.name += "-vault"
	return c
}

func shellClient(name, kind, setting string) client {
	return client{name, kind, []string{"$SOURCE/shell/main.sh", name}, setting}
}

func pythonClient(name, setting string) client {
	command := []string{"$CACHE/python/bin/python", "-B", "$SOURCE/python/main.py", name}
	return client{name, "python", command, setting}
}

func pythonRace(library, setting string) race {
	c := pythonClient(library, setting)
	c.name += "-race"
	return race{c}
}
