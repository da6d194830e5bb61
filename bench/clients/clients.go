//go:build linux

package clients

// client is a program that stores files.
type client struct {
	name    string
	kind    string   // the argument of install
	command []string // $CACHE and $SOURCE are folders; a step and its arguments follow
	setting string   // the settings by which it finds the store
}

const byEnvironment = "`AWS_ENDPOINT_URL`"

// clients run the scenario, in this order.
var clients = []client{
	shell("aws", "tools", byEnvironment),
	shell("s3cmd", "tools", "`host_base` and `host_bucket`, both the address"),
	shell("rclone", "go", "`provider = Other`, `endpoint`"),
	shell("restic", "go", "`s3:http://ADDRESS/BUCKET`"),
	shell("s3fs-fuse", "debian", "`url`, `use_path_request_style`"),
	python("s3fs", byEnvironment),
	python("pandas", byEnvironment),
	python("obstore", byEnvironment),
	python("polars", byEnvironment),
	python("zarr", byEnvironment+", with s3fs"),
	python("pyarrow", "`endpoint_override`"),
	python("pyiceberg", "`s3.endpoint`"),
	{"sdk-js", "node", []string{"node", "$CACHE/node/main.mjs", "sdk"}, byEnvironment + ", `forcePathStyle`"},
	{"browser", "node", []string{"node", "$CACHE/node/main.mjs", "browser"}, "presigned URLs, CORS rules"},
	{"form", "node", []string{"node", "$CACHE/node/main.mjs", "form"}, "presigned forms, CORS rules"},
	{"sdk-java", "java", []string{"java", "-cp", "$CACHE/java/classes:$CACHE/java/dependency/*", "Client"},
		byEnvironment + ", `forcePathStyle`"},
	{"sdk-rust", "rust", []string{"$CACHE/rust/debug/client"}, byEnvironment + ", `force_path_style`"},
}

// races let the writers of a library compete.
var races = []race{
	compete("boto3", byEnvironment),
	compete("deltalake", byEnvironment+", `AWS_ALLOW_HTTP=true`"),
	compete("pylance", byEnvironment+", `AWS_ALLOW_HTTP=true`"),
	compete("pyiceberg", "`s3.endpoint`"),
}

// vaults are clients whose backups are attacked.
var vaults = []vault{
	{client: attacked(shell("restic", "go", "`s3:http://ADDRESS/BUCKET`"))},
	{client: attacked(shell("rclone", "go", "`provider = Other`, `endpoint`"))},
	{client: attacked(python("veeam", byEnvironment)), retains: true},
}

// mailClients read and change mail.
var mailClients = []mailClient{
	{"mbsync", "mail", "`SSLType STARTTLS`, `Sync All`, `Expunge Both`, `CopyArrivalDate yes`",
		[]string{"seed", "look", "change", "meddle", "resync", "failover", "pull", "state"}},
	{"offlineimap3", "mail", "no TLS, `maxconnections = 3`, `idlefolders`", daily},
	{"mutt", "mail", "`imap_idle`, `imap_qresync`, `imap_deflate`, `header_cache`", daily},
	{"aerc", "mail", "`source = imap://`", daily},
	{"curl", "mail", "`--ssl-reqd`",
		[]string{"seed", "look", "change", "meddle", "resync", "outage", "state"}},
	{"imaplib", "mail", "`starttls`, `AUTHENTICATE PLAIN`", daily},
	{"imapclient", "imapclient", "`starttls`, `CONDSTORE`", daily},
	{"go-imap", "go-imap", "`DialStartTLS`, `IMAP4rev2` if offered, `CONDSTORE`, pipelining", daily},
	{"imapflow", "imapflow", "`doSTARTTLS`, `qresync`, `COMPRESS`", daily},
	{"transcript", "mail", "commands as they are on the wire", []string{"seed", "login", "mailboxes",
		"fetch", "search", "store", "append", "modseq", "sessions", "state", "syntax"}},
}

// daily are the steps of most mail clients.
var daily = []string{"seed", "look", "change", "meddle", "resync", "idle", "state"}

func attacked(c client) client {
	c.name += "-vault"
	return c
}

func shell(name, kind, setting string) client {
	return client{name, kind, []string{"$SOURCE/shell/main.sh", name}, setting}
}

func python(name, setting string) client {
	command := []string{"$CACHE/python/bin/python", "-B", "$SOURCE/python/main.py", name}
	return client{name, "python", command, setting}
}

func compete(library, setting string) race {
	c := python(library, setting)
	c.name += "-race"
	return race{c}
}
