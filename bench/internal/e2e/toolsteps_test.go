package e2e

import (
	_ "embed" // boto3.py
	"os"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
)

func checkAWSCLI(t *proctest.T, c *cluster.Cluster) {
	w := newToolSession(t, c, "aws", "--version")
	// Debian 12's version ignores AWS_ENDPOINT_URL. "make clients" tests that variable with a current version.
	w.commonArgs = []string{"--endpoint-url", "http://" + w.endpoint}
	remote := "s3://" + w.bucket
	w.run("s3", "mb", remote)

	w.run("s3", "cp", "--no-progress", "big", remote+"/big")
	w.run("s3", "cp", "--no-progress", remote+"/big", "big.back")
	w.expectSame("big", "big.back")
	w.run("s3api", "put-object", "--bucket", w.bucket, "--key", "one", "--body", "big")
	w.run("s3api", "get-object", "--bucket", w.bucket, "--key", "one", "one.back")
	w.expectSame("big", "one.back")

	w.putManyKeys()
	w.expectLines(listedKeys, "key ", "s3", "ls", "--recursive", remote+"/list/")
	w.expectLines(30, "PRE f", "s3", "ls", remote+"/list/")

	w.run("s3api", "put-bucket-cors", "--bucket", w.bucket, "--cors-configuration",
		`{"CORSRules": [{"AllowedOrigins": ["https://app.example"], "AllowedMethods": ["GET"]}]}`)
	w.expectLines(1, "https://app.example", "s3api", "get-bucket-cors", "--bucket", w.bucket)
	w.run("s3api", "delete-bucket-cors", "--bucket", w.bucket)
	_, err := w.try("s3api", "get-bucket-cors", "--bucket", w.bucket)
	expectErrorText(t, err, "NoSuchCORSConfiguration")

	w.run("s3api", "put-bucket-lifecycle-configuration", "--bucket", w.bucket, "--lifecycle-configuration",
		`{"Rules": [{"ID": "cold", "Status": "Enabled", "Filter": {"Prefix": "cold/"},
			"Transitions": [{"Days": 0, "StorageClass": "GLACIER_IR"}],
			"NoncurrentVersionTransitions": [{"NoncurrentDays": 1, "StorageClass": "GLACIER_IR"}]}]}`)
	w.expectLines(2, "GLACIER_IR", "s3api", "get-bucket-lifecycle-configuration", "--bucket", w.bucket)

	// By default this client presigns with Signature Version 2.
	w.run("configure", "set", "default.s3.signature_version", "s3v4")
	expectDownload(t, w.run("s3", "presign", remote+"/big"), w.readFile("big"))

	w.run("s3", "sync", "--no-progress", "tree", remote+"/tree")
	t.Must(os.Remove(w.path(treeFile(1))))
	w.expectLines(1, "\n", "s3", "sync", "--no-progress", "--delete", "tree", remote+"/tree")
	w.run("s3", "sync", "--no-progress", remote+"/tree", "tree.back")
	w.expectSame("tree", "tree.back")

	w.run("s3", "rb", "--force", remote)
}

//go:embed boto3.py
var boto3Program string

// checkBoto3 runs the functions of boto3.py.
func checkBoto3(t *proctest.T, c *cluster.Cluster) {
	w := newToolSession(t, c, "python3", "-c", "import boto3")
	w.commonArgs = []string{"-c", boto3Program}
	w.run("make")
	w.run("big")
	w.expectSame("big", "big.back")
	w.run("small")
	w.run("links")
	w.run("temporary")
	w.putManyKeys()
	w.run("empty")
}

func checkRclone(t *proctest.T, c *cluster.Cluster) {
	w := newToolSession(t, c, "rclone", "version")
	w.writeFile("rclone.conf", []byte("[g]\ntype = s3\nprovider = Other\nenv_auth = true\nregion = us-east-1\n"+
		"endpoint = http://"+w.endpoint+"\n"))
	w.commonArgs = []string{"--config", w.path("rclone.conf"), "--retries", "1"}
	remote := "g:" + w.bucket
	w.run("mkdir", remote)

	w.run("copyto", "--s3-upload-cutoff", "8M", "big", remote+"/big")
	w.run("copyto", remote+"/big", "big.back")
	w.expectSame("big", "big.back")

	w.putManyKeys()
	w.expectLines(listedKeys, "key ", "lsf", "-R", "--files-only", remote+"/list")
	w.expectLines(30, "/", "lsf", remote+"/list")

	expectDownload(t, w.run("link", "--expire", "10m", remote+"/big"), w.readFile("big"))

	w.run("sync", "tree", remote+"/tree")
	t.Must(os.Remove(w.path(treeFile(1))))
	w.run("sync", "tree", remote+"/tree")
	w.run("check", "tree", remote+"/tree")
	w.run("sync", remote+"/tree", "tree.back")
	w.expectSame("tree", "tree.back")

	w.run("purge", remote)
}

func checkS3cmd(t *proctest.T, c *cluster.Cluster) {
	w := newToolSession(t, c, "s3cmd", "--version")
	w.writeFile("s3cfg", []byte("[default]\n"))
	w.commonArgs = []string{"--no-ssl", "--host", w.endpoint, "--host-bucket", w.endpoint,
		"--access_key", c.Key.ID, "--secret_key", c.Key.Secret, "--region", "us-east-1",
		"--no-progress", "--config", w.path("s3cfg")}
	remote := "s3://" + w.bucket
	w.run("mb", remote)

	w.run("put", "big", remote+"/big")
	w.run("get", remote+"/big", "big.back")
	w.expectSame("big", "big.back")

	w.putManyKeys()
	w.expectLines(listedKeys, "key ", "ls", "--recursive", remote+"/list/")
	w.expectLines(30, "DIR", "ls", remote+"/list/")

	w.run("sync", "tree/", remote+"/tree/")
	t.Must(os.Remove(w.path(treeFile(1))))
	t.Must(os.Mkdir(w.path("tree.back"), 0o700))
	w.run("sync", "--delete-removed", "tree/", remote+"/tree/")
	w.run("sync", remote+"/tree/", "tree.back/")
	w.expectSame("tree", "tree.back")

	w.run("del", "--recursive", "--force", remote)
	w.run("rb", remote)
}

func checkRestic(t *proctest.T, c *cluster.Cluster) {
	w := newToolSession(t, c, "restic", "version")
	w.env = append(w.env, "RESTIC_REPOSITORY=s3:http://"+w.endpoint+"/"+w.bucket+"/repo",
		"RESTIC_PASSWORD=correct horse", "RESTIC_CACHE_DIR="+w.path("cache"))
	w.run("init")
	w.run("backup", "big", "tree")
	w.run("backup", "big", "tree")
	w.run("check", "--read-data")

	w.run("restore", "latest", "--target", "back")
	w.expectSame("big", "back/big")
	w.expectSame("tree", "back/tree")

	w.run("forget", "--keep-last", "1", "--prune")
	w.run("check")
}
