package buckets

import (
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/bucket"
)

// getEncryption handles GetBucketEncryption. As in S3, a bucket that is encrypted always has a configuration.
func (h *Handlers) getEncryption(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if !h.Encrypted() {
		return s3err.New("ServerSideEncryptionConfigurationNotFoundError",
			"Not all storage nodes encrypt data at rest.").AddDetail("BucketName", r.BucketName)
	}

	return w.SendXMLResult("ServerSideEncryptionConfiguration", func(d *s3xml.Writer) {
		d.Open("Rule")
		d.WriteNestedText("ApplyServerSideEncryptionByDefault", "SSEAlgorithm", "AES256")
		d.WriteBool("BucketKeyEnabled", a.Bucket.Encryption.BucketKey)
		if blocked := a.Bucket.Encryption.Blocked; blocked != "" {
			d.WriteNestedText("BlockedEncryptionTypes", "EncryptionType", blocked)
		}
		d.Close("Rule")
	})
}

// putEncryption handles the S3 PutBucketEncryption operation.
func (h *Handlers) putEncryption(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	config, err := readConfiguration(a, s3xml.SettingBodyMax, parseEncryption)
	if err != nil {
		return err
	}
	if !h.Encrypted() {
		return s3err.New("NotImplemented", "Not all storage nodes encrypt data at rest: ask the operator to "+
			"enable encryption at rest.").AddDetail("Operation", r.OpName)
	}
	return h.Buckets.SetEncryption(r.Context, a.Bucket, config)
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
	if err := s3xml.UnmarshalConfig(b, "ServerSideEncryptionConfiguration", &x); err != nil {
		return config, err
	}

	switch r := x.Rule; {
	case r == nil:
		return config, s3xml.ErrInvalidConfig("A ServerSideEncryptionConfiguration needs a Rule.")
	case r.Blocked != "" && r.Blocked != "NONE" && r.Blocked != bucket.BlockedSSEC:
		return config, s3xml.ErrInvalidConfig("The EncryptionType must be NONE or SSE-C.")
	case r.Default == nil:
	case r.Default.Algorithm != "AES256":
		return config, s3err.New("NotImplemented", "The only supported SSEAlgorithm is AES256, because AWS KMS "+
			"keys are not supported.").AddDetail("Element", "SSEAlgorithm")
	case r.Default.KMSKey != "":
		return config, s3err.InvalidArgument("ApplyServerSideEncryptionByDefault", s3err.Sanitize(r.Default.KMSKey),
			"A KMSMasterKeyID cannot be combined with AES256.")
	}
	return bucket.Encryption{BucketKey: x.Rule.BucketKey, Blocked: x.Rule.Blocked}, nil
}
