package s3

import (
	"net/http"

	"granary/core/store/bucket"
)

// sseHeader requests server-side encryption at rest, and confirms it in responses.
const sseHeader = "X-Amz-Server-Side-Encryption"

// getEncryption handles GetBucketEncryption. As in S3, a bucket that is encrypted always has a configuration.
func (c *request) getEncryption() error {
	if !c.h.encrypted() {
		return newError("ServerSideEncryptionConfigurationNotFoundError",
			"Not all storage nodes encrypt data at rest.").addDetail("BucketName", c.bucketName)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("ServerSideEncryptionConfiguration")
		d.open("Rule")
		d.open("ApplyServerSideEncryptionByDefault")
		d.writeText("SSEAlgorithm", "AES256")
		d.close("ApplyServerSideEncryptionByDefault")
		d.writeBool("BucketKeyEnabled", c.bucket.Encryption.BucketKey)
		if blocked := c.bucket.Encryption.Blocked; blocked != "" {
			d.open("BlockedEncryptionTypes")
			d.writeText("EncryptionType", blocked)
			d.close("BlockedEncryptionTypes")
		}
		d.close("Rule")
		d.close("ServerSideEncryptionConfiguration")
	})
}

// putEncryption handles the S3 PutBucketEncryption operation.
func (c *request) putEncryption() error {
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	config, err := parseEncryption(b)
	if err != nil {
		return err
	}
	if !c.h.encrypted() {
		return newError("NotImplemented", "Not all storage nodes encrypt data at rest: ask the operator to "+
			"enable encryption at rest.").addDetail("Operation", c.opName)
	}
	if err := c.h.buckets.SetEncryption(c.ctx, c.bucket, config); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// deleteEncryption handles DeleteBucketEncryption, which restores the default configuration.
func (c *request) deleteEncryption() error {
	if err := c.h.buckets.SetEncryption(c.ctx, c.bucket, bucket.Encryption{}); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// parseEncryption parses and validates the body of a PutBucketEncryption request.
func parseEncryption(b []byte) (config bucket.Encryption, err error) {
	var x struct {
		Rule *struct {
			Default *struct {
				Algorithm string `xml:"SSEAlgorithm"`
				KMSKey    string `xml:"KMSMasterKeyID"`
			} `xml:"ApplyServerSideEncryptionByDefault"`
			BucketKey bool   `xml:"BucketKeyEnabled"`
			Blocked   string `xml:"BlockedEncryptionTypes>EncryptionType"`
		} `xml:"Rule"`
	}
	if err := unmarshalConfig(b, "ServerSideEncryptionConfiguration", &x); err != nil {
		return config, err
	}
	switch r := x.Rule; {
	case r == nil:
		return config, errInvalidConfig("A ServerSideEncryptionConfiguration needs a Rule.")
	case r.Blocked != "" && r.Blocked != "NONE" && r.Blocked != bucket.BlockedSSEC:
		return config, errInvalidConfig("The EncryptionType must be NONE or SSE-C.")
	case r.Default == nil:
	case r.Default.Algorithm != "AES256":
		return config, newError("NotImplemented", "The only supported SSEAlgorithm is AES256, because AWS KMS "+
			"keys are not supported.").addDetail("Element", "SSEAlgorithm")
	case r.Default.KMSKey != "":
		return config, invalidArgument("ApplyServerSideEncryptionByDefault", sanitizeForMessage(r.Default.KMSKey),
			"A KMSMasterKeyID cannot be combined with AES256.")
	}
	return bucket.Encryption{BucketKey: x.Rule.BucketKey, Blocked: x.Rule.Blocked}, nil
}

// checkServerSideEncryption rejects a request for server-side encryption unless all storage nodes encrypt
// data at rest, and an SSE-C upload if the bucket blocks them. It also records whether the response reports
// encryption.
func (c *request) checkServerSideEncryption() error {
	wanted := c.headers[sseHeader] != nil
	if wanted && c.ssec != nil {
		return invalidArgument("x-amz-server-side-encryption", "AES256",
			"This header cannot be combined with a customer-provided key (SSE-C): omit it.")
	}
	if c.ssec != nil && c.op.writes && c.bucket.Encryption.Blocked == bucket.BlockedSSEC {
		return newError("AccessDenied", "The bucket's encryption configuration blocks uploads with a "+
			"customer-provided key (SSE-C).")
	}
	c.encryptedAtRest = c.ssec == nil && opsCustomerKey.has(c.opID) && c.h.encrypted()
	if wanted && !c.encryptedAtRest {
		return newError("NotImplemented", "Not all storage nodes encrypt data at rest: omit the header, or ask "+
			"the operator to enable encryption at rest.").addDetail("Header", "x-amz-server-side-encryption")
	}
	return nil
}
