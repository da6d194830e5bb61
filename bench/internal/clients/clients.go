//go:build linux

package clients

// s3Client is an external program or library that is tested by uploading, listing, downloading, moving,
// copying and deleting files.
type s3Client struct {
	name          string
	installTarget string // argument for the install script
	// command line, to which the step and its arguments are appended; $CACHE and $SOURCE are expanded
	command     []string
	settingsDoc string // documentation of the settings that point the client at the store
}

const endpointEnvSetting = "`AWS_ENDPOINT_URL`"

// s3Clients lists the programs that run the file scenario (upload, list, download, move, copy and delete), in
// execution order.
var s3Clients = []s3Client{
	shellClient("aws", "tools", endpointEnvSetting),
	shellClient("aws-sts", "tools", endpointEnvSetting+", AssumeRole"),
	boto3Client("boto3-sts", endpointEnvSetting+", AssumeRole with a policy"),
	goClient("sdk-go", endpointEnvSetting+", `UsePathStyle`, AssumeRole with a policy"),
	goClient("minio-go", "the address, AssumeRole with a policy"),
	shellClient("s3cmd", "tools", "`host_base` and `host_bucket`, both the address"),
	shellClient("rclone", "go", "`provider = Other`, `endpoint`"),
	shellClient("restic", "go", "`s3:http://ADDRESS/BUCKET`"),
	shellClient("s3fs-fuse", "debian", "`url`, `use_path_request_style`"),
	pythonClient("s3fs", endpointEnvSetting),
	pythonClient("pandas", endpointEnvSetting),
	pythonClient("obstore", endpointEnvSetting),
	pythonClient("polars", endpointEnvSetting),
	pythonClient("zarr", endpointEnvSetting+", with s3fs"),
	pythonClient("pyarrow", "`endpoint_override`"),
	pythonClient("pyiceberg", "`s3.endpoint`"),
	{"sdk-js", "node", []string{"node", "$CACHE/node/main.mjs", "sdk"}, endpointEnvSetting + ", `forcePathStyle`"},
	{"browser", "node", []string{"node", "$CACHE/node/main.mjs", "browser"}, "presigned URLs, CORS rules"},
	{"form", "node", []string{"node", "$CACHE/node/main.mjs", "form"}, "presigned forms, CORS rules"},
	{"sdk-java", "java", []string{"java", "-cp", "$CACHE/java/classes:$CACHE/java/dependency/*", "Client"},
		endpointEnvSetting + ", `forcePathStyle`"},
	{"sdk-rust", "rust", []string{"$CACHE/rust/debug/client"}, endpointEnvSetting + ", `force_path_style`"},
}

// concurrencyTrials lists the libraries that are tested with several competing writers.
var concurrencyTrials = []concurrencyTrial{
	withRaceSuffix(boto3Client("boto3", endpointEnvSetting)),
	pythonConcurrencyTrial("deltalake", endpointEnvSetting+", `AWS_ALLOW_HTTP=true`"),
	pythonConcurrencyTrial("pylance", endpointEnvSetting+", `AWS_ALLOW_HTTP=true`"),
	pythonConcurrencyTrial("pyiceberg", "`s3.endpoint`"),
	{shellClient("opentofu", "opentofu", endpointEnvSetting+", `use_path_style`, `use_lockfile`")},
	{shellClient("terraform-backend", "terraform", endpointEnvSetting+", `use_path_style`, `use_lockfile`")},
}

// objectLockTrials lists the backup clients that are tested against an attacker with their access key.
var objectLockTrials = []objectLockTrial{
	{s3Client: withVaultSuffix(shellClient("restic", "go", "`s3:http://ADDRESS/BUCKET`"))},
	{s3Client: withVaultSuffix(shellClient("rclone", "go", "`provider = Other`, `endpoint`"))},
	{s3Client: withVaultSuffix(boto3Client("veeam", endpointEnvSetting)), setsRetention: true},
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

func withVaultSuffix(c s3Client) s3Client {
	c.name += "-vault"
	return c
}

func shellClient(name, kind, setting string) s3Client {
	return s3Client{name, kind, []string{"$SOURCE/shell/main.sh", name}, setting}
}

func pythonClient(name, setting string) s3Client {
	command := []string{"$CACHE/python/bin/python", "-B", "$SOURCE/python/main.py", name}
	return s3Client{name, "python", command, setting}
}

// boto3Client is like pythonClient, but uses an environment without s3fs, whose dependencies hold boto3 back.
func boto3Client(name, setting string) s3Client {
	command := []string{"$CACHE/boto3/bin/python", "-B", "$SOURCE/python/main.py", name}
	return s3Client{name, "boto3", command, setting}
}

func goClient(library, setting string) s3Client {
	return s3Client{library + "-sts", "golang", []string{"$CACHE/bin/golang", library}, setting}
}

func pythonConcurrencyTrial(library, setting string) concurrencyTrial {
	return withRaceSuffix(pythonClient(library, setting))
}

func withRaceSuffix(c s3Client) concurrencyTrial {
	c.name += "-race"
	return concurrencyTrial{c}
}
