package s3

// sseHeader requests server-side encryption at rest, and confirms it in responses.
const sseHeader = "X-Amz-Server-Side-Encryption"

// encryptedSetting is the bucket encryption configuration (AES256) that is reported if all storage nodes
// encrypt data at rest.
var encryptedSetting = fixedSetting{param: "encryption", at: atBucket,
	document: "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>" +
		"<SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>" +
		"</ServerSideEncryptionConfiguration>",
	note: "all objects are encrypted with the nodes' own keys"}

// noBucketKey is an optional element that clients may add to the encryption setting. It concerns AWS KMS keys
// and is ignored.
const noBucketKey = "<BucketKeyEnabled>false</BucketKeyEnabled>"

// checkServerSideEncryption rejects a request for server-side encryption unless all storage nodes encrypt
// data at rest. It also records whether the response reports encryption.
func (c *request) checkServerSideEncryption() error {
	wanted := c.headers[sseHeader] != nil
	if wanted && c.ssec != nil {
		return invalidArgument("x-amz-server-side-encryption", "AES256",
			"This header cannot be combined with a customer-provided key (SSE-C): omit it.")
	}
	c.encryptedAtRest = c.ssec == nil && opsCustomerKey.has(c.opID) && c.h.encrypted()
	if wanted && !c.encryptedAtRest {
		return newError("NotImplemented", "Not all storage nodes encrypt data at rest: omit the header, or ask "+
			"the operator to enable encryption at rest.").addDetail("Header", "x-amz-server-side-encryption")
	}
	return nil
}
